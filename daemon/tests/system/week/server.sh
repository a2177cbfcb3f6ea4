#!/bin/sh
# A server whose tools say which argument and which variable it was started with.
tools=
for name in read_note add_note add_tag add_link add_title delete_note delete_tag; do
  tools=$tools${tools:+,}'{"name":"'$name'","inputSchema":{"type":"object"}}'
done
while read -r line; do
  case $line in
    *'"initialize"'*) reply='"result":{"protocolVersion":"2025-11-25","capabilities":{"tools":{}}}' ;;
    *'"tools/list"'*) reply='"result":{"tools":['$tools']}' ;;
    *'"tools/call"'*) reply='"result":{"content":[{"type":"text","text":"'"$1 $DATABASE"'"}]}' ;;
    *'"id":'*) reply='"error":{"code":-32601,"message":"Method not found"}' ;;
    *) continue ;;
  esac
  id=${line#*'"id":'}
  printf '{"jsonrpc":"2.0","id":%s,%s}\n' "${id%%[,\}]*}" "$reply"
done
