registrations:
- spiffeId: /db
  machine: db-1
  selectors: [user:postgres]
  dnsNames: [db.example.org]
  ttl: 2h
- spiffeId: /app
  group: frontends
  selectors:
  - unit:app.service
  - uid:1000
  commonName: app
  hint: main
  jwtTTL: 60
