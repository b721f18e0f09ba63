package sds

import (
	"cmp"
	"crypto/x509"
	"slices"
	"strings"

	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/sds/xds"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file resolves an SDS resource name in a caller's view. The package comment lists the names and their results.

// Resource names that any caller may request, and prefixes of parameterized names.
const (
	NameDefault    = "default"
	NameRoots      = "ROOTCA"
	NameAll        = "ALL"
	PrefixService  = "service:"
	PrefixFileCert = "file-cert:"
	PrefixFileRoot = "file-root:"
)

// Kind classifies resource names. It is used as a bounded metric label.
type Kind string

const (
	KindDefault  Kind = "default"
	KindIdentity Kind = "identity"
	KindRoots    Kind = "ROOTCA"
	KindDomain   Kind = "trust_domain"
	KindAll      Kind = "ALL"
	KindService  Kind = "service"
	KindFileCert Kind = "file_cert"
	KindFileRoot Kind = "file_root"
	KindOther    Kind = "other"
)

// KindOf returns the kind of a resource name.
func KindOf(name string) Kind {
	switch name {
	case NameDefault:
		return KindDefault
	case NameRoots:
		return KindRoots
	case NameAll:
		return KindAll
	}
	if rest, ok := strings.CutPrefix(name, "spiffe://"); ok {
		if strings.Contains(rest, "/") {
			return KindIdentity
		}
		return KindDomain
	}
	switch {
	case strings.HasPrefix(name, PrefixService):
		return KindService
	case strings.HasPrefix(name, PrefixFileCert):
		return KindFileCert
	case strings.HasPrefix(name, PrefixFileRoot):
		return KindFileRoot
	}
	return KindOther
}

// Validates reports whether resources of this kind are validation contexts.
func (k Kind) Validates() bool {
	switch k {
	case KindRoots, KindDomain, KindAll, KindService, KindFileRoot:
		return true
	}
	return false
}

// AnswerState is the outcome of looking up a name in a view.
type AnswerState int

const (
	AnswerUnknown AnswerState = iota // no such resource for this caller
	AnswerPending                    // not available yet; the proxy waits instead of being told that it does not exist
	AnswerKnown
)

// Answer is the result of looking up a name in a view. Version is computed from public inputs without building the
// resource, so that streams can compare versions before anything is marshaled.
type Answer struct {
	Standing AnswerState
	Version  string
	Build    func() (*tlsv3.Secret, error)
	Identity *trust.Identity // set if the resource is an SVID
}

// known returns the answer for a resource that exists.
func known(version string, build func() (*tlsv3.Secret, error)) Answer {
	return Answer{Standing: AnswerKnown, Version: version, Build: build}
}

// Answer looks up a resource name. File contents come from f.
func (v *View) Answer(f *FileWatcher, name string) Answer {
	switch k := KindOf(name); k {
	case KindDefault, KindIdentity:
		// A SPIFFE ID may also name an identity that only the Workload API's view has.
		preferred := v
		if k == KindIdentity && v.Workload != nil {
			preferred = v.Workload
		}
		if id := cmp.Or(preferred.identity(name), v.identity(name)); id != nil {
			return identityAnswer(id)
		}
		if len(preferred.Identities) == 0 {
			return Answer{Standing: AnswerPending}
		}
	case KindRoots, KindDomain, KindAll, KindService:
		if v.Own() == nil {
			return Answer{Standing: AnswerPending}
		}
		return contextAnswer(v, k, name)
	case KindFileCert, KindFileRoot:
		if v.Pod == nil || v.Pod.Allows(name) {
			return fileAnswer(f, name)
		}
	case KindOther:
		if s := xds.ProxyFilesSecret(name); s != nil {
			return known(SecretVersion("proxy", []byte(name)), func() (*tlsv3.Secret, error) { return s, nil })
		}
	}
	return Answer{}
}

// identity returns the identity for a name. IDs with the same path in any of the CA's trust domains are equivalent, so
// after a migration a name in the old domain resolves to the new identity.
func (v *View) identity(name string) *trust.Identity {
	for _, id := range v.Identities {
		if name == NameDefault || id.ID.String() == name {
			return id
		}
	}
	asked, err := trust.ParseID(name)
	if err != nil || v.Own().Of(asked.Domain()) == nil {
		return nil
	}
	return collect.Find(v.Identities, func(id *trust.Identity) bool {
		return v.Own().Of(id.ID.Domain()) != nil && id.ID.WithDomain(asked.Domain()) == asked
	})
}

// identityAnswer returns an SVID with its key.
func identityAnswer(id *trust.Identity) Answer {
	a := known(SecretVersion("identity", pki.DER(id.Chain)...), func() (*tlsv3.Secret, error) {
		return CertificateSecret(id.Chain, id.Key)
	})
	a.Identity = id
	return a
}

// contextAnswer returns the validation context for a name of kind k. The view must have a local bundle.
func contextAnswer(v *View, k Kind, name string) Answer {
	switch k {
	case KindAll:
		return allAnswer(v.trusted())
	case KindDomain:
		for _, b := range v.domains() {
			switch {
			case b.Domain().URI() != name:
			case v.isFormer(b):
				return NobodyAnswer
			case v.Own().Of(b.Domain()) == nil: // federated: a plain context would let its roots sign local IDs
				return spiffeAnswer([]*trust.Bundle{b}, nil)
			default:
				return rootsAnswer(b.Roots(), b.CRLs(), nil)
			}
		}
		return Answer{}
	case KindService:
		return serviceAnswer(v, strings.TrimPrefix(name, PrefixService))
	}
	return rootsAnswer(v.Own().All(), v.Own().CRLs(), nil)
}

// IsService parses a name of the form service:NS/NAME.
func IsService(name string) (service string, ok bool) {
	service, ok = strings.CutPrefix(name, PrefixService)
	ns, rest, slash := strings.Cut(service, "/")
	return service, ok && slash && ns != "" && rest != "" && !strings.Contains(rest, "/")
}

// serviceIDs holds the identities that may serve a service, grouped by the roots that verify them.
type serviceIDs struct {
	own       []string        // in the CA's trust domains
	federated []string        // in federated trust domains
	bundles   []*trust.Bundle // of those federated trust domains
}

// servedBy groups a service's identities. A local identity also stands for the same path in the CA's other current
// trust domains. A federated identity is dropped if its trust domain has no known roots.
func (v *View) servedBy(ids []trust.ID) (p serviceIDs) {
	own := v.Own()
	for _, id := range ids {
		if own.Of(id.Domain()) != nil {
			p.own = append(p.own, id.String(), id.WithDomain(own.Domain()).String())
			for _, k := range own.MigrationBundles() {
				if !v.isFormer(k) {
					p.own = append(p.own, id.WithDomain(k.Domain()).String())
				}
			}
			continue
		}
		i := slices.IndexFunc(v.Bundles, func(b *trust.Bundle) bool {
			return b.Domain() == id.Domain() && len(b.Roots()) > 0
		})
		if i < 0 {
			continue
		}
		p.federated = append(p.federated, id.String())
		if !slices.Contains(p.bundles, v.Bundles[i]) {
			p.bundles = append(p.bundles, v.Bundles[i])
		}
	}
	slices.Sort(p.own)
	slices.Sort(p.federated)
	p.own = slices.Compact(p.own)
	p.federated = slices.Compact(p.federated)
	return p
}

// serviceAnswer returns a validation context that accepts only a service's identities. A context without matchers would
// accept every identity, so a service without identities gets one that accepts none.
//
// In a plain context any root can satisfy any matcher. A service with local identities therefore gets the local roots
// and matchers for those identities only. A service with only federated identities gets the SPIFFE validator, which
// binds roots to trust domains, with matchers.
func serviceAnswer(v *View, service string) Answer {
	ids, known := v.Naming[service]
	if _, validName := IsService(PrefixService + service); !known && v.LoadsNaming && validName {
		return Answer{Standing: AnswerPending}
	}
	if !known {
		return Answer{}
	}
	p := v.servedBy(ids)
	switch {
	case len(p.own) > 0:
		return rootsAnswer(v.Own().All(), v.Own().CRLs(), p.own)
	case len(p.federated) > 0:
		return spiffeAnswer(p.bundles, p.federated)
	}
	return NobodyAnswer
}

// LeftOut returns the federated identities that a service's validation context omits, because the service also has
// local identities or because their trust domain is unknown.
func (v *View) LeftOut(service string) (out []string) {
	if v.Own() == nil {
		return nil
	}
	p := v.servedBy(v.Naming[service])
	for _, id := range v.Naming[service] {
		text := id.String()
		switch {
		// The identity is accepted, so it is not left out.
		case v.Own().Of(id.Domain()) != nil || (len(p.own) == 0 && slices.Contains(p.federated, text)):
		case v.isAlias(p, id):
		default:
			out = append(out, text)
		}
	}
	return out
}

// isAlias reports whether id is an accepted local identity under a trust domain alias. Servers list aliases next to the
// real ID; they have the same path, and a trust domain without a bundle.
func (v *View) isAlias(p serviceIDs, id trust.ID) bool {
	return slices.Contains(p.own, id.WithDomain(v.Own().Domain()).String()) &&
		!slices.ContainsFunc(v.Bundles, func(b *trust.Bundle) bool { return b.Domain() == id.Domain() })
}

// rootsAnswer returns a plain validation context: roots, CRLs and, for a service, SAN matchers.
//
// ROOTCA and spiffe://TD must never have SAN matchers. Envoy merges this context into its default_validation_context
// with MergeFrom, which appends repeated fields, and accepts a peer that satisfies any matcher. A matcher sent from
// here would widen the one in Envoy's configuration instead of narrowing it.
func rootsAnswer(roots []*x509.Certificate, crls *trust.CRLs, peers []string) Answer {
	parts := pki.DER(roots)
	for _, p := range peers {
		parts = append(parts, []byte("san:"+p))
	}
	parts = appendCRLs(parts, crls)
	return known(SecretVersion("roots", parts...), func() (*tlsv3.Secret, error) {
		return RootsSecret(roots, crls, peers), nil
	})
}

// AppendCRLs appends a digest of a bundle's CRLs, if it has any, to the inputs of a version.
func AppendCRLs(parts [][]byte, b *trust.Bundle) [][]byte { return appendCRLs(parts, b.CRLs()) }

func appendCRLs(parts [][]byte, c *trust.CRLs) [][]byte {
	if c == nil {
		return parts
	}
	sum := c.Sum()
	return append(parts, append([]byte("crls:"), sum[:]...))
}

func allAnswer(bundles []*trust.Bundle) Answer { return spiffeAnswer(bundles, nil) }

// spiffeAnswer returns Envoy's SPIFFE validator, with a SAN matcher for each of peers.
func spiffeAnswer(bundles []*trust.Bundle, peers []string) Answer {
	sorted := slices.SortedFunc(slices.Values(bundles), func(a, b *trust.Bundle) int {
		return strings.Compare(a.Domain().String(), b.Domain().String())
	})
	var parts [][]byte
	for _, b := range sorted {
		parts = append(parts, []byte("domain:"+b.Domain().String()))
		parts = append(parts, pki.DER(b.Roots())...)
	}
	for _, p := range peers {
		parts = append(parts, []byte("san:"+p))
	}
	return known(SecretVersion("all", parts...), func() (*tlsv3.Secret, error) {
		return RootsByDomainSecret(sorted, peers)
	})
}

// fileAnswer returns the content of the files that a name refers to.
func fileAnswer(f *FileWatcher, name string) Answer {
	ref, ok := ParseFileRef(name)
	if !ok {
		return Answer{}
	}
	c := f.Content(ref)
	if c == nil {
		return Answer{}
	}
	return known(SecretVersion("file", c.Certificates), func() (*tlsv3.Secret, error) {
		if c.Key == nil {
			return RootsPEMSecret(c.Certificates), nil
		}
		return CertificatePEMSecret(c.Certificates, c.Key), nil
	})
}

// ParseFileRef parses a name of the form file-cert:CERT~KEY or file-root:CA.
func ParseFileRef(name string) (ref FileRef, ok bool) {
	if ca, is := strings.CutPrefix(name, PrefixFileRoot); is {
		return FileRef{Certificates: ca}, true
	}
	pair, is := strings.CutPrefix(name, PrefixFileCert)
	cert, key, both := strings.Cut(pair, "~")
	return FileRef{Certificates: cert, Key: key}, is && both && key != ""
}

// NobodyVersion is the version of NobodyAnswer.
const NobodyVersion = "nobody"

// NobodyAnswer replaces a validation context whose roots or name have been removed. Envoy ignores the removal of a
// secret, in delta as in state of the world, and keeps trusting the last roots that it received. So it is first sent a
// context that no certificate satisfies, and only then the removal.
var NobodyAnswer = known(NobodyVersion, func() (*tlsv3.Secret, error) { return NobodySecret(), nil })
