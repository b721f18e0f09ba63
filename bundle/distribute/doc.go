// Package distribute sends signed roots, CRLs, federated bundles and checkpoints to agents, and handles the admin RPCs
// about revocation and about what agents serve.
//
// A revocation is reported only once it is stored, and the response lists what it does not reach: other replicas' logs,
// lagging agents, and consumers that ignore CRLs.
//
// Open assembles the parts. The sender builds each update, delivery tracks which agents lack a CRL, Admin handles the
// RPCs, and Monitor reports the findings.
//
// CRLs that might not cover every issuer under the roots go only to files, because Envoy would reject the other
// issuers' leaves.
//
// Istio's sidecars need a CRL of every CA in a chain, and get it minutes late, through a ConfigMap (istio.go). A root's
// CRL reaches the other CAs in the parent's state or in a sibling's report. Each CA reports while its sidecars may lack
// an issuer's CRL, and no new issuer signs meanwhile. A CA that cannot rule out an unknown issuer withdraws its
// sidecars' CRLs.
package distribute
