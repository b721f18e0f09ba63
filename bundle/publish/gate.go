package publish

import (
	"crypto/x509"
	"errors"
	"slices"
)

// SetEssential names a ConfigMap by which Chancery's own agents or commands verify the servers. A rotation waits while
// it lacks a root, whoever manages it. Call it before Run.
func (p *Writer) SetEssential(namespace, name string) {
	p.essential[objectKey{namespace, name}] = true
}

var errExcluded = errors.New("publishing.configMaps.namespaceSelector excludes its namespace; select that")

// cutsOff reports whether an essential ConfigMap exists and lacks a root. Caller holds mu.
func (m *configMaps) cutsOff(at objectKey, o *object, want Contents) bool {
	if _, live := m.namespaces[at.namespace]; !live || !m.p.essential[at] || o.data == nil {
		return false
	}
	have := certificates(o.data["roots.pem"])
	return slices.ContainsFunc(certificates(want.Roots), func(root *x509.Certificate) bool {
		return !slices.ContainsFunc(have, root.Equal)
	})
}

// effect reports whether a rotation's gate "readers" must wait for a ConfigMap, and returns a phrase that says so.
// state is one of those of eachState. Caller holds mu.
func (m *configMaps) effect(at objectKey, o *object, state string, want Contents) (holds bool, words string) {
	switch {
	case m.cutsOff(at, o, want):
		return true, "holds the gate readers, because Chancery's agents or commands depend on it"
	case state == "waiting", state == "failing" && !m.withoutReaders(at, o):
		return true, "holds the gate readers"
	case m.isIstios(at.name) && state == "left":
		return false, "holds the gate consumers" // Istio counts as a consumer; see staleForIstio
	}
	return false, "does not hold the gate readers"
}
