// Package certmanager watches cert-manager's Certificates and CertificateRequests, and the caBundles that its
// cainjector fills. Every replica runs one [Watch], which works whether or not the cluster has cert-manager's CRDs.
//
// The server may not read Secrets. A Certificate's status.revision names the request whose certificate and roots are in
// the Secret, so that request tells the Secret's content. cert-manager deletes it as soon as it creates the next one,
// and the watch therefore remembers it for as long as the revision lasts.
//
// A tenant can write the status of its own Certificates. That misleads only about that tenant's Secrets.
package certmanager
