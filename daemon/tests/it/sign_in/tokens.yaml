# Each case changes the header and the claims of a good token; null removes one. `rule` is the one that refuses it with 401, and
# without one it is accepted. In texts, GATE is the gateway's origin and ISSUER the issuer; {now: n} is n seconds from now.
- { name: as it is }
- { name: RS384, header: { alg: RS384 } }
- { name: RS512, header: { alg: RS512 } }
- { name: PS256, header: { alg: PS256 } }
- { name: PS384, header: { alg: PS384 } }
- { name: PS512, header: { alg: PS512 } }
- { name: no kid, header: { kid: null } }
- { name: not signed, header: { alg: none }, rule: algorithm }
- { name: HS256 with the public key as its secret, header: { alg: HS256 }, rule: algorithm }
- { name: no algorithm, header: { alg: null }, rule: algorithm }
- { name: an algorithm of another kind of key, header: { alg: ES256 }, rule: signature }
- { name: the kid of another key, header: { kid: ES256 }, rule: signature }
- { name: a kid that is a number, header: { kid: 1 }, rule: form }
- { name: an extension, header: { crit: [b64], b64: true }, rule: algorithm }
- { name: pointers to keys are not followed, header: { jku: ISSUER/elsewhere, x5u: ISSUER/elsewhere } }

- { name: an issuer with a slash, claims: { iss: ISSUER/ }, rule: issuer }
- { name: no issuer, claims: { iss: null }, rule: issuer }
- { name: a list of issuers, claims: { iss: [ISSUER] }, rule: issuer }

- { name: no subject, claims: { sub: null }, rule: subject }
- { name: an empty subject, claims: { sub: "" }, rule: subject }
- { name: a subject that is a number, claims: { sub: 7 }, rule: subject }
- { name: no end, claims: { exp: null }, rule: time }
- { name: an end as text, claims: { exp: "99999999999" }, rule: time }
- { name: an end with a fraction, claims: { exp: 99999999999.5 } }
- { name: an end beyond all calendars, claims: { exp: 1.0e+300 } }
- { name: an end before 1970, claims: { exp: -1 }, rule: expired }
- { name: ended within the leeway, claims: { exp: { now: -5 } } }
- { name: ended, claims: { exp: { now: -61 } }, rule: expired }
- { name: begins within the leeway, claims: { nbf: { now: 50 }, iat: { now: 50 } } }
- { name: begins later, claims: { nbf: { now: 300 } }, rule: time }
- { name: issued later, claims: { iat: { now: 300 } }, rule: time }
- { name: a beginning as text, claims: { nbf: "0" }, rule: time }

- { name: for the origin, claims: { aud: GATE } }
- { name: for the origin with a slash, claims: { aud: GATE/ } }
- { name: for the endpoint with a slash, claims: { aud: GATE/mcp/s/ } }
- { name: for the endpoint over SSE, claims: { aud: GATE/mcp/s/sse } }
- { name: for others too, claims: { aud: [other, GATE/mcp/s] } }
- { name: for a neighbour, claims: { aud: GATE/mcp/t }, rule: audience }
- { name: for a longer name, claims: { aud: GATE/mcp/s2 }, rule: audience }
- { name: for the endpoint of all servers, claims: { aud: GATE/mcp }, rule: audience }
- { name: for another port, claims: { aud: GATE0/mcp/s }, rule: audience }
- { name: for another host, claims: { aud: "https://other.example.com/mcp/s" }, rule: audience }
- { name: for nobody, claims: { aud: null }, rule: audience }
- { name: for an empty list, claims: { aud: [] }, rule: audience }

- { name: typ at+jwt, header: { typ: at+jwt } }
- { name: typ as a media type, header: { typ: application/AT+JWT } }
- { name: typ JWT and the claim typ Bearer, header: { typ: JWT }, claims: { typ: Bearer } }
- { name: a logout token by its header, header: { typ: logout+jwt }, rule: kind }
- { name: a logout token by its claims, claims: { events: {} }, rule: kind }
- { name: an ID token with at_hash, claims: { at_hash: x }, rule: kind }
- { name: an ID token with c_hash, claims: { c_hash: x }, rule: kind }
- { name: an ID token for a client, claims: { aud: some-client, nonce: x }, rule: audience }
- { name: a refresh token, claims: { typ: Refresh }, rule: kind }
- { name: bound to a key, claims: { cnf: { jkt: x } }, rule: bound }
