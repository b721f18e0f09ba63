package signer

import (
	"context"
	"crypto"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
)

// maxCSR bounds a CSR in DER: an ML-DSA-87 request with a 2,048-byte ID has under 10 kB.
const maxCSR = 16 << 10

const keyTypeRemedy = "use a keyType such as ECDSAP256"

// Pod is a PodCertificateRequest. The API server has verified that the requesting node runs the pod.
type Pod struct {
	Namespace, Name, UID, ServiceAccount, Node string
	Request                                    []byte        // PKCS #10, DER
	MaxLifetime                                time.Duration // maximum of NotAfter - NotBefore
	Annotations                                map[string]string
	Object                                     string // name of the request, for the audit log
}

// Pod decides on a PodCertificateRequest and signs it.
func (s *Signer) Pod(ctx context.Context, p Pod) (*Signed, *Refusal) {
	who := audit.Requester{
		Method: "PodCertificateRequest", Cluster: s.config.Cluster, Namespace: p.Namespace,
		ServiceAccount: p.ServiceAccount, Pod: p.Name, PodUID: p.UID,
		Node: p.Node, CredentialID: "PodCertificateRequest " + p.Namespace + "/" + p.Object,
	}
	signed, r := s.pod(ctx, p, who)
	if r != nil {
		s.refusals.Add(r, "", who)
	}
	return signed, r
}

func (s *Signer) pod(ctx context.Context, p Pod, who audit.Requester) (*Signed, *Refusal) {
	if len(p.Annotations) > 0 {
		return nil, Permanent(ReasonAnnotations, "userAnnotations are not supported, but the volume has %.200s",
			strings.Join(slices.Sorted(maps.Keys(p.Annotations)), ", "))
	}
	id, err := trust.WorkloadID(s.config.Domain, p.Namespace, p.ServiceAccount)
	if err != nil {
		return nil, Permanent(ReasonRequest, "%v", err)
	}
	key, r := keyOf(p.Request)
	if r != nil {
		return nil, r
	}
	if p.MaxLifetime < minPodLifetime {
		return nil, Permanent(ReasonRequest, "maxExpirationSeconds is %.0f; it must be at least %.0f",
			p.MaxLifetime.Seconds(), minPodLifetime.Seconds())
	}
	hash := csr.PodHash(s.config.Cluster, p.UID)
	// The API server checked the pod on admission, but the pod may have been deleted since.
	cluster := s.config.Clusters[s.config.Cluster].Cluster
	if err := cluster.Alive(ctx, p.Namespace, p.ServiceAccount, p.Node, hash); err != nil {
		if d, ok := errors.AsType[*csr.Denial](err); ok {
			return nil, Transient(d.Reason, "%s", d.Detail)
		}
		return nil, Transient(csr.ReasonInternal, "%v", err)
	}
	return s.sign(ctx, issueRequest{
		id: id, key: key, minLifetime: minPodLifetime, maxLifetime: min(s.config.PodLifetime, p.MaxLifetime), requester: who,
		node:        s.config.Cluster + "/" + p.Node,
		attestation: &ca.Attestation{Cluster: s.config.Cluster, PodHash: hash, Node: p.Node, Time: time.Now()},
	})
}

// keyOf returns the key of a request that proves possession and has no names. The identity comes from the pod, and the
// kubelet's requests are empty.
func keyOf(der []byte) (crypto.PublicKey, *Refusal) {
	req, r := parse(der, keyTypeRemedy)
	if r != nil {
		return nil, r
	}
	names, err := namesOf(req)
	switch {
	case err != nil:
		return nil, Permanent(ReasonNames, "%v", err)
	case len(names) > 0:
		return nil, Permanent(ReasonNames,
			"stubPKCS10Request asks for %.200q; it must have no names, because the identity comes from the pod",
			names[0])
	}
	return req.PublicKey, nil
}

// parse parses a DER request and checks its proof of possession.
func parse(der []byte, keyRemedy string) (*pkcs10.Request, *Refusal) {
	if len(der) == 0 || len(der) > maxCSR {
		return nil, Permanent(ReasonRequest, "the PKCS #10 request has %d bytes of DER; expected 1 to %d", len(der),
			maxCSR)
	}
	req, err := pkcs10.Parse(der)
	if err != nil {
		return nil, Permanent(ReasonRequest, "cannot parse the PKCS #10 request: %v", err)
	}
	if _, err := ca.TypeOf(req.PublicKey); err != nil { // before the signature, whose cost grows with the key
		return nil, Permanent(ReasonKeyType, "%v; %s", err, keyRemedy)
	}
	if err := req.CheckSignature(); err != nil {
		return nil, Permanent(ReasonRequest,
			"the PKCS #10 request's signature does not prove possession of its key: %v", err)
	}
	return req, nil
}
