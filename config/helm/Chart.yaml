apiVersion: v2
name: tollgate
description: A clustered gateway that checks the tool calls of AI agents before MCP servers receive them
type: application
version: 0.5.0
kubeVersion: ">=1.27.0-0"
