# Tokens in the shape that each provider documents, with the lines of docs/src/providers.md. `without` says what `tollgate auth
# explain` must name when a key of `auth` is left out. ISSUER and GATE are as in tokens.yaml; `iss`, `iat` and `exp` are added.
- name: Entra
  path: /11111111-2222-3333-4444-555555555555/v2.0
  auth: { audience: aaaaaaaa-0000-1111-2222-bbbbbbbbbbbb, scopes: "api://aaaaaaaa-0000-1111-2222-bbbbbbbbbbbb/mcp", subject: oid, lend: cccccccc-0000-1111-2222-dddddddddddd }
  who: { roles: Support }
  header: { typ: JWT }
  claims: { aud: aaaaaaaa-0000-1111-2222-bbbbbbbbbbbb, azp: cccccccc-0000-1111-2222-dddddddddddd, sub: pairwise-Zm9v, oid: 99999999-0000-1111-2222-333333333333, tid: 11111111-2222-3333-4444-555555555555, scp: mcp, roles: [Support], name: Alice, ver: "2.0" }
  person: 99999999-0000-1111-2222-333333333333
  id_token: { scp: null, nonce: x }
  without: { audience: "`auth.audience`" }
- name: Okta
  path: /oauth2/default
  auth: { audience: "api://default", scopes: mcp, subject: uid }
  who: { groups: support }
  claims: { ver: 1, aud: "api://default", cid: 0oa1example, uid: 00u1example, sub: alice@example.com, scp: [mcp, offline_access], groups: [Everyone, support] }
  person: 00u1example
  id_token: { aud: 0oa1example, at_hash: x, scp: null }
  without: { audience: "`auth.audience`" }
- name: Auth0
  path: /
  auth: {}
  who: { permissions: "use:tickets" }
  header: { typ: JWT }
  claims: { aud: [GATE/mcp/s, ISSUERuserinfo], sub: auth0|0123456789, azp: example, scope: openid, permissions: ["use:tickets"] }
  person: auth0|0123456789
  id_token: { aud: example, nonce: x }
  without: {}
- name: Keycloak
  path: /realms/company
  auth: { audience: tollgate }
  who: { realm_access.roles: support }
  header: { typ: JWT }
  claims: { aud: [tollgate, account], sub: 5d1f7a52-0000-1111-2222-333333333333, typ: Bearer, azp: editor, realm_access: { roles: [offline_access, support] }, scope: profile email, preferred_username: alice }
  person: 5d1f7a52-0000-1111-2222-333333333333
  id_token: { typ: ID }
  without: { audience: "`auth.audience`" }
- name: authentik
  path: /application/o/tollgate/
  auth: { audience: Zx81exampleexampleexampleexampleexample00, scopes: profile, lend: Zx81exampleexampleexampleexampleexample00 }
  who: { groups: support }
  header: { typ: JWT }
  claims: { aud: Zx81exampleexampleexampleexampleexample00, azp: Zx81exampleexampleexampleexampleexample00, sub: 8f4e2a0c, uid: abc, scope: openid profile, groups: [support], acr: goauthentik.io/providers/oauth2/default }
  person: 8f4e2a0c
  id_token: { scope: null, azp: null, uid: null }
  without: { audience: "`auth.audience`" }
