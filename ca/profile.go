package ca

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// The bounds within which profiles may set lifetimes.
const (
	DefaultTTL      = time.Hour
	DefaultMaxTTL   = 24 * time.Hour
	DefaultBackdate = time.Minute
	MinTTL          = 5 * time.Second      // below it, renewal at half of the lifetime is too late on a slow network
	LeafTTLLimit    = 90 * 24 * time.Hour  // of a leaf, in any profile
	backdateLimit   = time.Hour            // of NotBefore
	maxNames        = 64                   // DNS names or IPs in one certificate
	maxTTLSeconds   = int64(1<<63-1) / 1e9 // a larger number of seconds overflows time.Duration
)

// ProfileConfig is a certificate profile as written in a config file. Every field has a usable zero value.
type ProfileConfig struct {
	// DefaultTTL is the lifetime of a certificate whose request does not specify one. It must be at least `5s`.
	// Default: `1h`, or `maxTTL` if that is shorter.
	DefaultTTL string `json:"defaultTTL,omitempty"`
	// MaxTTL is the longest lifetime; longer requests are clamped to it. It must be at most `2160h`. No certificate
	// outlives its issuer, which, unless it is plugged in, has between half and all of `lifetimes.issuer` left.
	// Default: `24h`.
	MaxTTL string `json:"maxTTL,omitempty"`
	// Backdate is how far NotBefore is set before the time of signing, to allow for slow clocks; `0s` disables it. It
	// must be at most `1h`, or `3m` if Kubernetes pod certificates are signed. A leaf is backdated by at most a tenth
	// of its lifetime. Default: `1m`.
	Backdate string `json:"backdate,omitempty"`
	// KeyTypes lists the accepted types of the subject's key: `p256`, `p384`, `ed25519` and `rsa` (2048 to 8192 bits).
	// Default: all four. ML-DSA keys are accepted besides these under a root with `keys.svidType`. Unless a workload or
	// that key chooses a type, agents use the first accepted one of `p256`, `p384`, `rsa` and `ed25519`.
	KeyTypes []string `json:"keyTypes,omitempty"`
	// IDPaths lists patterns of the SPIFFE ID paths that may be issued. They are matched segment by segment, and a
	// segment `*` matches any one segment. Default: `[/ns/*/sa/*]`, and any path for machines and registrations.
	IDPaths []string `json:"idPaths,omitempty"`
	// KeyEncipherment adds the keyEncipherment usage to RSA certificates, for TLS 1.2 peers that use RSA key exchange.
	// Default: `false`.
	KeyEncipherment bool `json:"keyEncipherment,omitempty"`
}

// Profile is a validated set of rules for one kind of certificate. Only SetDefaultTTL changes it.
type Profile struct {
	name                         string
	defaultTTL, maxTTL, backdate time.Duration
	keyTypes                     []KeyType
	preferred                    KeyType // see Preferring; may be empty
	paths                        [][]string
	defaultPaths, anyPath        bool // IDPaths is not set; any unreserved path is issued
	keyEncipherment              bool
	names                        bool      // DNS names and IPs may be asked for: only the server's own profile
	workloadNames                bool      // DNS names and a common name may be asked for
	oneUsage                     bool      // Request.OnlyUsage may be set
	ca                           bool      // signing certificates: only the root and issuer profiles
	required                     pki.Names // names that SelfCheck requires the issuer to permit
	dnsIdentity                  string    // the sample of ForLinkerd; empty in other profiles

	changedTTL *atomic.Int64 // replaces defaultTTL unless it is nil or 0; shared with the derived profiles
}

// NewProfile checks a profile; name goes into errors and the audit log.
func NewProfile(name string, c ProfileConfig) (*Profile, error) {
	p := &Profile{name: name, keyEncipherment: c.KeyEncipherment, defaultPaths: len(c.IDPaths) == 0}
	p.changedTTL = new(atomic.Int64)
	var err error
	p.maxTTL, err = duration(c.MaxTTL, DefaultMaxTTL)
	if err != nil {
		return nil, fmt.Errorf("profile %s: maxTTL: %w", name, err)
	}
	p.defaultTTL, err = duration(c.DefaultTTL, min(DefaultTTL, p.maxTTL))
	if err != nil {
		return nil, fmt.Errorf("profile %s: defaultTTL: %w", name, err)
	}
	p.backdate, err = duration(c.Backdate, DefaultBackdate)
	if err != nil {
		return nil, fmt.Errorf("profile %s: backdate: %w", name, err)
	}
	switch {
	case p.maxTTL < MinTTL:
		return nil, fmt.Errorf("profile %s: maxTTL %s is below %s", name, text.FlagValue(p.maxTTL), MinTTL)
	case p.defaultTTL < MinTTL:
		return nil, fmt.Errorf("profile %s: defaultTTL %s is below %s", name, text.FlagValue(p.defaultTTL), MinTTL)
	case p.maxTTL > LeafTTLLimit:
		return nil, fmt.Errorf("profile %s: maxTTL %s is above %s",
			name, text.FlagValue(p.maxTTL), text.FlagValue(LeafTTLLimit))
	case p.defaultTTL > p.maxTTL:
		return nil, fmt.Errorf("profile %s: defaultTTL %s is above maxTTL %s",
			name, text.FlagValue(p.defaultTTL), text.FlagValue(p.maxTTL))
	case p.backdate < 0 || p.backdate > backdateLimit:
		return nil, fmt.Errorf("profile %s: backdate %s is not between 0s and %s",
			name, text.FlagValue(p.backdate), text.FlagValue(backdateLimit))
	}
	p.keyTypes, err = parseKeyTypes(c.KeyTypes)
	if err != nil {
		return nil, fmt.Errorf("profile %s: keyTypes: %w", name, err)
	}
	p.paths, err = parsePaths(c.IDPaths)
	if err != nil {
		return nil, fmt.Errorf("profile %s: idPaths: %w", name, err)
	}
	return p, nil
}

// ServerProfile returns the profile of Chancery's own server certificate: the ID spiffe://TD/chancery/server with the
// DNS names and IPs that clients use to reach it.
func ServerProfile() *Profile {
	return &Profile{
		name: "server", defaultTTL: DefaultMaxTTL, maxTTL: DefaultMaxTTL, backdate: DefaultBackdate,
		keyTypes: []KeyType{P256, P384}, paths: [][]string{{"chancery", "server"}}, names: true,
	}
}

// Longest lifetimes of signing certificates.
const (
	RootTTLLimit   = 25 * 365 * 24 * time.Hour
	IssuerTTLLimit = 10 * 365 * 24 * time.Hour
)

// CeremonyProfile returns the profile of a signing certificate in a ceremony: root, or another kind.
func CeremonyProfile(kind string) *Profile {
	if kind == "root" {
		return signingProfile(kind, RootTTLLimit)
	}
	return signingProfile(kind, IssuerTTLLimit)
}

func rootProfile(ttl time.Duration) *Profile   { return signingProfile("root", ttl) }
func issuerProfile(ttl time.Duration) *Profile { return signingProfile("issuer", ttl) }

func signingProfile(name string, ttl time.Duration) *Profile {
	return &Profile{
		name: name, defaultTTL: ttl, maxTTL: ttl, backdate: DefaultBackdate,
		keyTypes: []KeyType{P256, P384, Ed25519, RSA, MLDSA65, MLDSA87}, ca: true,
	}
}

// Name returns the profile's name.
func (p *Profile) Name() string { return p.name }

// DefaultTTL returns the lifetime of a certificate whose request names none.
func (p *Profile) DefaultTTL() time.Duration {
	if p.changedTTL == nil {
		return p.defaultTTL
	}
	return cmp.Or(time.Duration(p.changedTTL.Load()), p.defaultTTL)
}

// SetDefaultTTL changes the default lifetime of a profile from NewProfile, and of those derived from it. It clamps the
// value as Lifetime does, and is safe for concurrent use.
func (p *Profile) SetDefaultTTL(ttl time.Duration) { p.changedTTL.Store(int64(p.Lifetime(ttl))) }

// MaxTTL returns the longest lifetime that the profile gives.
func (p *Profile) MaxTTL() time.Duration { return p.maxTTL }

// Backdate returns the maximum time between NotBefore and signing.
func (p *Profile) Backdate() time.Duration { return p.backdate }

// backdateDivisor caps a leaf's backdate at a tenth of its lifetime. Clients such as ztunnel renew midway between
// NotBefore and NotAfter; with a fixed backdate they would renew a short-lived certificate in a loop.
const backdateDivisor = 10

// LeafLifetime estimates a leaf's lifetime from its signing, given its validity period and the default backdate.
func LeafLifetime(notBefore, notAfter time.Time) time.Duration {
	validity := notAfter.Sub(notBefore)
	return validity - min(DefaultBackdate, validity/(backdateDivisor+1))
}

// IssuedAt estimates when a leaf was signed under a profile with this backdate.
func IssuedAt(leaf *x509.Certificate, backdate time.Duration) time.Time {
	return leaf.NotBefore.Add(min(backdate, pki.Lifetime(leaf)/(backdateDivisor+1)))
}

// Lifetime clamps a requested lifetime between MinTTL and the profile's maximum. It returns the default if none is
// requested.
func (p *Profile) Lifetime(asked time.Duration) time.Duration {
	if asked <= 0 {
		return p.DefaultTTL()
	}
	return min(max(asked, MinTTL), p.maxTTL)
}

// Seconds converts a requested lifetime in seconds, and returns an error on overflow.
func Seconds(n int64) (time.Duration, error) {
	if n > maxTTLSeconds {
		return 0, fmt.Errorf("lifetime of %d seconds is out of range", n)
	}
	return time.Duration(max(n, 0)) * time.Second, nil
}

// allows returns an ErrKey or ErrName error if the profile does not permit the request. svids is the issuer's
// SVIDKeyType.
func (p *Profile) allows(r *Request, kt, svids KeyType) error {
	if p.ca != (r.CA != nil) {
		return fmt.Errorf("%w: profile %s cannot be used for this kind of certificate", ErrName, p.name)
	}
	if accepted := p.keyTypesWith(svids); !slices.Contains(accepted, kt) {
		return fmt.Errorf("%w: profile %s does not accept %s keys; it accepts %v", ErrKey, p.name, kt, accepted)
	}
	if p.ca {
		return nil
	}
	if r.ID.IsZero() {
		return fmt.Errorf("%w: no SPIFFE ID given", ErrName)
	}
	if !p.AllowsPath(r.ID) {
		return fmt.Errorf("%w: profile %s does not issue the ID %s; allowed paths are %s", ErrName, p.name, r.ID,
			p.pathList())
	}
	if (r.DNSIdentity != "") != (p.dnsIdentity != "") {
		return fmt.Errorf("%w: a DNS identity is required for Linkerd proxies, and issued to nobody else", ErrName)
	}
	if r.CommonName != "" && !p.workloadNames {
		return fmt.Errorf("%w: profile %s does not issue a common name", ErrName, p.name)
	}
	oneUsage := r.OnlyUsage == x509.ExtKeyUsageServerAuth || r.OnlyUsage == x509.ExtKeyUsageClientAuth
	if r.OnlyUsage != x509.ExtKeyUsageAny && !(oneUsage && p.oneUsage) {
		return fmt.Errorf("%w: profile %s does not issue only the usage %v", ErrName, p.name, r.OnlyUsage)
	}
	names := p.names || (p.workloadNames && len(r.IPs) == 0)
	if n := len(r.DNSNames) + len(r.IPs); (n > 0 && !names) || n > maxNames {
		return fmt.Errorf("%w: profile %s does not issue %d DNS names and IPs", ErrName, p.name, n)
	}
	return nil
}

// keyTypesWith returns the key types that the profile accepts under an issuer with this SVIDKeyType. ML-DSA depends on
// the issuer and not on the config, because only a rotation has checked that peers accept it.
func (p *Profile) keyTypesWith(svids KeyType) []KeyType {
	if !svids.PostQuantum() || p.ca || p.dnsIdentity != "" {
		return p.keyTypes
	}
	return append(slices.Clip(p.keyTypes), svids)
}

// Accepts reports whether the profile lists a key type.
func (p *Profile) Accepts(t KeyType) bool { return slices.Contains(p.keyTypes, t) }

// Preferring returns a copy of p in which t is the first choice for subjects that have made none.
func (p *Profile) Preferring(t KeyType) (*Profile, error) {
	next := *p
	next.preferred = t
	return &next, p.CheckChoice(t)
}

// FirstKeyType returns the best classical type that the profile accepts and a subject can generate, or "".
func (p *Profile) FirstKeyType(generates func(KeyType) bool) KeyType {
	for _, t := range [...]KeyType{p.preferred, P256, P384, RSA, Ed25519} { // Envoy rejects the last
		if p.Accepts(t) && generates(t) {
			return t
		}
	}
	return ""
}

// DefaultKeyType returns the classical type of the SVIDs whose subjects have made no choice.
func (p *Profile) DefaultKeyType() KeyType { return p.FirstKeyType(func(KeyType) bool { return true }) }

// ServerKeyType returns the classical key type of the servers' and istiod's certificates beside SVIDs of this profile.
// It is always ECDSA, because some of their clients reject RSA or Ed25519.
func (p *Profile) ServerKeyType() KeyType {
	if p.DefaultKeyType() == P384 {
		return P384
	}
	return P256
}

// CheckChoice returns an error unless a registration or a pod may choose a key type.
func (p *Profile) CheckChoice(t KeyType) error {
	switch {
	case t != P256 && t != P384 && t != RSA:
		return fmt.Errorf("the key type %.40q cannot be chosen; use p256, p384 or rsa", t)
	case !p.Accepts(t):
		return fmt.Errorf("the key type %s is not in the server's profile.keyTypes; use one of %v", t, p.keyTypes)
	}
	return nil
}

// AllowsPath reports whether the profile issues an ID of this path, whatever its trust domain.
func (p *Profile) AllowsPath(id trust.ID) bool {
	switch {
	case id.IsZero() || id.Path() == "":
		return false
	case p.anyPath && !id.Reserved():
		return true
	}
	return slices.ContainsFunc(p.paths, func(pat []string) bool { return matchPath(pat, id.Path()) })
}

// ForMachines returns the profile for machines and their workloads. An admin chooses their IDs, so it issues any path
// that is not reserved, unless IDPaths was set.
func (p *Profile) ForMachines() *Profile {
	next := *p
	next.anyPath = p.defaultPaths
	return &next
}

func (p *Profile) pathList() string {
	out := collect.Map(p.paths, func(pat []string) string { return "/" + strings.Join(pat, "/") })
	return strings.Join(out, ", ")
}

func matchPath(pattern []string, path string) bool {
	segs := strings.Split(path[1:], "/")
	return slices.EqualFunc(pattern, segs, func(p, s string) bool { return p == "*" || p == s })
}

// parsePaths validates patterns such as /ns/*/sa/*, and splits each into its segments.
func parsePaths(in []string) ([][]string, error) {
	if len(in) == 0 {
		return [][]string{{"ns", "*", "sa", "*"}}, nil
	}
	var out [][]string
	for _, s := range in {
		if !strings.HasPrefix(s, "/") {
			return nil, fmt.Errorf("pattern %q does not start with a slash; write it like /ns/*/sa/*", s)
		}
		// "*" is no legal ID character, so a pattern is legal if the path with a letter in its place is.
		id, err := trust.ParseID("spiffe://td" + strings.ReplaceAll(s, "*", "a"))
		if err != nil {
			return nil, fmt.Errorf("pattern %q: %w", s, err)
		}
		if id.Reserved() {
			return nil, fmt.Errorf("pattern %q: paths under /chancery/ are reserved", s)
		}
		segs := strings.Split(s[1:], "/")
		for i, seg := range segs {
			if strings.Contains(seg, "*") && seg != "*" {
				return nil, fmt.Errorf("pattern %q: segment %q mixes * with text; * matches one whole segment", s, seg)
			}
			if i == 0 && seg == "*" {
				return nil, fmt.Errorf(
					"pattern %q: the first segment must not be *, which would match the reserved /chancery/", s)
			}
		}
		out = append(out, segs)
	}
	return out, nil
}

func parseKeyTypes(in []string) ([]KeyType, error) {
	if len(in) == 0 {
		return []KeyType{P256, P384, Ed25519, RSA}, nil
	}
	var out []KeyType
	for _, s := range in {
		t, err := ParseKeyType(s)
		if err != nil {
			return nil, err
		}
		switch {
		case t.PostQuantum():
			return nil, fmt.Errorf("%q cannot be listed, because every peer must be ready for it first; "+
				"set `keys.svidType` and rotate the root", s)
		case slices.Contains(out, t):
			return nil, fmt.Errorf("%q is listed twice", s)
		}
		out = append(out, t)
	}
	return out, nil
}

func duration(s string, def time.Duration) (time.Duration, error) {
	if s == "" {
		return def, nil
	}
	return text.ParseDuration(s)
}

// Request asks for one certificate.
type Request struct {
	ID        trust.ID
	PublicKey any           // from the CSR; TypeOf says which are accepted
	TTL       time.Duration // 0 or less: the profile's default

	DNSIdentity string       // the first SAN; only under a profile from ForLinkerd
	DNSNames    []string     // only under the server profile, or one from WithNames
	CommonName  string       // only under a profile from WithNames
	DeriveName  bool         // an empty CommonName is derived from the path of ID
	IPs         []netip.Addr // only under the server profile
	CA          *CARequest   // set for signing certificates, under the root and issuer profiles

	// OnlyUsage limits the certificate to x509.ExtKeyUsageServerAuth or x509.ExtKeyUsageClientAuth. Only a profile from
	// ForSecrets allows it, because an SVID must have both.
	OnlyUsage x509.ExtKeyUsage

	Attestation *Attestation    // copied into the certificate; nil for none
	Requester   audit.Requester // who asked, for the audit log
}

// CARequest holds what only signing certificates have.
type CARequest struct {
	Domain     trust.Domain // the SPIFFE ID of a signing certificate has no path (X509-SVID section 3.2)
	CommonName string       // made unique with the key's hash
	PathLen    int          // how many CA certificates may follow; 0 = only leaves, below 0 = no bound

	// For ceremonies, which set these explicitly:
	NotBefore time.Time         // zero: the profile's backdate before now
	NotAfter  time.Time         // must be within the issuer's chain; zero: the profile's lifetime, clamped
	Existing  *x509.Certificate // the CA to cross-certify; its subject, key and key ID are kept
}

// Requiring returns a copy of p for which SelfCheck also requires the issuer's name constraints to permit these names.
func (p *Profile) Requiring(dns []string, ips []netip.Addr) *Profile {
	next := *p
	next.required = pki.Names{DNS: dns, IPs: ips}
	return &next
}
