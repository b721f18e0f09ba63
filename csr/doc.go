// Package csr implements the certificate signing endpoint: it authenticates callers, authorizes the requested identity,
// and has the certificate issued.
//
// native.go, istio.go and linkerd.go are the gRPC services for workloads, and server.go serves them. Each service
// decodes its own messages, and passes every call to Service.issue (issue.go), which has the steps: authenticate, admit,
// authorize and sign. The types authenticator, admitter and authorizer do the first three, and package csr/signing the
// last. downstream.go signs the issuers of other servers.
//
// The identity never comes from the CSR. Only its public key is used, and a CSR with names that differ from the derived
// identity is denied. Every denial has a stable reason, which is the same in the audit log, the metrics and the status
// details. Kubernetes is behind the Cluster interface, which csr/podauth implements.
//
// A client certificate must come from one of this CA's own issuers, because another CA under the same root could state
// any identity.
//
// A replica that has lost the API server answers from the pods that it last saw. It cannot know whether the other
// replicas are cut off too, so a client first asks each replica to serve it only if synced (outage.go).
//
// Clients begin with a P-256 key, and the server asks for another type if it wants one (keytype.go). The config chooses
// among the classical types. ML-DSA belongs to a root, so only a root rotation, behind its gates, leads to it.
//
// # Tokens and renewal
//
//   - The server verifies a token only with the keys of the token's own cluster, and only if its issuer is that
//     cluster's issuer or one of its additionalIssuers. With tokenReview, the server asks the cluster's API server to
//     validate tokens of other issuers. It never sends that API server a token whose issuer is listed only for another
//     cluster.
//   - Each SVID records these facts about the last token that its holder presented: the cluster, the node, the time,
//     and a hash of the pod's UID or else of the ServiceAccount's UID. The record is a description attribute in the
//     non-critical subjectDirectoryAttributes extension.
//   - An SVID that was renewed by certificate also names the SVIDs that it descends from, in at most about 700 bytes.
//     Revoking one of their serials revokes it too; see ca/revocation. Machines always authenticate with a token that
//     their own key signs, so their SVIDs have no such ancestors.
//   - With allowUnboundTokens, a VM can renew by certificate until maxRenewalAge has passed or its ServiceAccount is
//     deleted.
//   - The server accepts an expired token only during an outage of the API server. Like a valid token, it lets the
//     workload renew by certificate for another maxRenewalAge. An expired token can never be used to get an issuer.
package csr
