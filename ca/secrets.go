package ca

import (
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// secretPath begins the path of each ID from SecretID.
const secretPath = "/chancery/certificate/"

// SecretID returns the SPIFFE ID of the certificate in the Secret of a cert-manager Certificate:
// spiffe://TD/chancery/certificate/NAMESPACE.NAME. A namespace has no dot, so the ID is unambiguous. It is reserved,
// and no name can add a segment to it, so no rule on namespaces or service accounts matches it.
func SecretID(td trust.Domain, namespace, name string) (trust.ID, error) {
	if namespace == "" || name == "" || strings.ContainsAny(namespace, "./") || strings.Contains(name, "/") {
		return trust.ID{}, fmt.Errorf("%w: %.80q and %.260q are not the namespace and name of a Certificate", ErrName,
			namespace, name)
	}
	id, err := trust.ParseID(td.URI() + SecretPath(namespace, name))
	if err != nil {
		return trust.ID{}, fmt.Errorf("%w: %w", ErrName, err)
	}
	return id, nil
}

// SecretPath returns the path of the result of SecretID, which is the same in every trust domain.
func SecretPath(namespace, name string) string { return secretPath + namespace + "." + name }

// SecretOf is the inverse of SecretID. It returns false for any other ID.
func SecretOf(id trust.ID) (namespace, name string, ok bool) {
	rest, found := strings.CutPrefix(id.Path(), secretPath)
	namespace, name, _ = strings.Cut(rest, ".")
	if !found || namespace == "" || name == "" || strings.Contains(rest, "/") {
		return "", "", false
	}
	return namespace, name, true
}

// SecretProfileName is the name of each result of ForSecrets, as the logs have it.
const SecretProfileName = "secret"

// ForSecrets returns the profile of certificates in Secrets, with the key types and the backdate of p. They last maxTTL
// unless the request asks for less. maxTTL is limited to LeafTTLLimit.
//
// It issues DNS names and a common name, and the caller decides who may have which. A certificate with an RSA key also
// has the usage keyEncipherment.
func (p *Profile) ForSecrets(maxTTL time.Duration) *Profile {
	maxTTL = min(max(maxTTL, MinTTL), LeafTTLLimit)
	return &Profile{
		name: SecretProfileName, defaultTTL: maxTTL, maxTTL: maxTTL, backdate: p.backdate, keyTypes: p.keyTypes,
		paths: [][]string{{"chancery", "certificate", "*"}}, keyEncipherment: true, workloadNames: true, oneUsage: true,
	}
}

// IsOwn reports whether an ID is one of the CA's own, such as the server's. Those are the reserved IDs, except the IDs
// of Secrets, which rotations and revocations treat like those of workloads.
func IsOwn(id trust.ID) bool {
	_, _, inSecret := SecretOf(id)
	return id.Reserved() && !inSecret
}
