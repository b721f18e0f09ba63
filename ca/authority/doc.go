// Package authority manages a server's roots and issuers. It creates and loads the authority document, keeps the active
// issuer ready to sign, renews it, and adopts issuers from plugged-in files, imports and parent CAs.
//
// A server signs only with the issuer that its document marks active. If that key cannot be opened, it signs nothing.
// The issuer and the document are atomics, so issuing never calls the store.
//
// Certificates in Secrets last longer than the active issuer, so a further one signs them; see Secrets and
// SecretRenewer.
//
// A root is never created implicitly: Init runs on an explicit command, and Successors only for a rotation. An
// external root enters the bundle only through a rotation, which an admin or the plugged-in files start.
//
// Manager lists the parts, each of which has its own file. Signing is the only one on the path of issuance.
package authority
