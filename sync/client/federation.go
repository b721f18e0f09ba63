package client

import (
	"bytes"
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/trust"
)

const (
	federationFormat  = 1
	maxDomains        = 100
	maxFederationFile = 2*trust.MaxSignedFederation + 64<<10
)

// FederationConfig configures a Federation.
type FederationConfig struct {
	File   string       // empty: memory only
	Anchor *PinnedTrust // supplies the bundle key and the CA's trust domains
	Logger *slog.Logger // nil: nothing is logged
}

// Federation is the table of federated bundles. It holds the newest set signed by the pinned bundle key, and rejects as
// a whole a set that has another signature, is from another CA, is older or is partly invalid. It does not check
// whether a federated trust domain has become one of the CA's own. It is safe for concurrent use.
type Federation struct {
	config FederationConfig
	file   TableFile

	mu      sync.Mutex // guards all below
	synced  bool       // a server has sent them in this run
	signed  trust.SignedFederation
	current *federationState // parsed from signed; nil before the first
	changed notify.Guarded
}

// federationState is a parsed and verified set of federated bundles.
type federationState struct {
	version uint64 // of the authority document
	content []byte // the encoding without version and trust domain name, for comparisons
	bundles []*trust.Bundle
}

// federationFile is the stored format.
type federationFile struct {
	Format     int    `json:"format"`
	Federation []byte `json:"federation"`
	Signature  []byte `json:"signature"`
	Key        []byte `json:"key"`
}

// OpenFederation loads the cache file. If that is unreadable or does not verify with the pinned key, federated trust
// domains are not trusted until a server sends them.
func OpenFederation(c FederationConfig) *Federation {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	d := &Federation{config: c}
	d.file.CacheFile = CacheFile{
		Path: c.File, Logger: c.Logger,
		ReadFailed: "cannot load the cached federated bundles; federated trust domains are not trusted until a server " +
			"sends them",
		Lost: "cannot save the federated bundles; a restart would load the previous ones",
	}
	d.file.Read(maxFederationFile, d.parse)
	return d
}

// parse loads a file, strictly.
func (d *Federation) parse(data []byte) error {
	var c federationFile
	if err := strictjson.Kept(data, maxFederationFile, federationFormat, &c, &c.Format); err != nil {
		return err
	}
	s := trust.SignedFederation{Federation: c.Federation, Signature: c.Signature, Key: c.Key}
	w, err := d.read(s)
	if err != nil {
		return err
	}
	d.signed = s
	d.current = w
	return nil
}

// read verifies and parses a signed set.
func (d *Federation) read(s trust.SignedFederation) (*federationState, error) {
	if err := s.Verify(d.config.Anchor.Key()); err != nil {
		return nil, err
	}
	w, err := d.decode(s.Federation)
	if err != nil {
		return nil, fmt.Errorf("reading signed federation: %w", err)
	}
	return w, nil
}

// decode parses a Federation message, which must be meant for one of this agent's trust domains.
func (d *Federation) decode(data []byte) (*federationState, error) {
	var m chanceryv1.Federation
	if err := proto.Unmarshal(data, &m); err != nil {
		return nil, err
	}
	own, err := trust.ParseDomain(m.GetTrustDomain())
	if err != nil {
		return nil, err
	}
	if d.config.Anchor.Bundle().Of(own) == nil {
		return nil, fmt.Errorf("it is for agents of %s, which is not one of this agent's trust domains", own)
	}
	w := &federationState{version: m.GetVersion()}
	w.bundles, err = parseFederatedBundles(&m)
	if err != nil {
		return nil, err
	}
	m.Version = 0
	m.TrustDomain = "" // a migration changes the name
	w.content, err = proto.MarshalOptions{Deterministic: true}.Marshal(&m)
	return w, err
}

// parseFederatedBundles parses the bundle of each federated trust domain.
func parseFederatedBundles(m *chanceryv1.Federation) ([]*trust.Bundle, error) {
	if n := len(m.GetBundles()); n > maxDomains {
		return nil, fmt.Errorf("%d trust domains; the limit is %d", n, maxDomains)
	}
	var out []*trust.Bundle
	for i, b := range m.GetBundles() {
		td, err := trust.ParseDomain(b.GetTrustDomain())
		if err != nil {
			return nil, err
		}
		if i > 0 && td.String() <= out[i-1].Domain().String() {
			return nil, fmt.Errorf("%s follows %s; trust domains must be sorted and unique", td, out[i-1].Domain())
		}
		roots, err := ParseCertificates(b.GetRoots())
		if err != nil && len(b.GetRoots()) > 0 { // without roots, nothing of the domain is trusted
			return nil, fmt.Errorf("roots of %s: %w", td, err)
		}
		next, err := trust.NewBundle(td, b.GetSequence(), roots)
		if err != nil {
			return nil, err
		}
		out = append(out, next)
	}
	return out, nil
}

// Take applies a server's federated bundles. The error is a *trust.Older if they are older than the current ones.
func (d *Federation) Take(m *chanceryv1.SignedFederation) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	err := d.take(trust.SignedFederation{Federation: m.GetFederation(), Signature: m.GetSignature(), Key: m.GetKey()})
	if err == nil && !d.synced {
		d.synced = true
		d.changed.Notify()
	}
	return err
}

// take verifies a signed set and keeps it if it is newer. If the current set stays, it still retries a failed write.
// The caller holds mu.
func (d *Federation) take(s trust.SignedFederation) error {
	if d.current != nil && bytes.Equal(s.Federation, d.signed.Federation) && bytes.Equal(s.Key, d.signed.Key) &&
		bytes.Equal(s.Signature, d.signed.Signature) {
		d.save()
		return nil
	}
	next, err := d.read(s)
	if err != nil {
		return err
	}
	same := d.current != nil && bytes.Equal(next.content, d.current.content)
	switch old := d.current; {
	// The set is the first, has a higher version, or has another key. Each key has its own versions.
	case old == nil || next.version > old.version || !bytes.Equal(s.Key, d.signed.Key):
	case same: // servers can report different versions for the same content
		d.save()
		return nil
	case next.version < old.version:
		return trust.NewOlder(fmt.Sprintf(
			"the federated bundles are from document version %d; version %d was already seen",
			next.version, old.version))
	default:
		return fmt.Errorf("the same key signed two different sets of federated bundles of version %d", next.version)
	}
	d.signed = s
	d.current = next
	d.file.MarkDirty()
	if !same {
		d.changed.Notify()
	}
	d.save()
	return nil
}

// save writes unsaved changes. The next update retries a failed write. The caller holds mu.
func (d *Federation) save() {
	d.file.Flush(func() (any, error) {
		s := d.signed
		return &federationFile{federationFormat, s.Federation, s.Signature, s.Key}, nil
	})
}

// Current returns the federated bundles, sorted by trust domain, and a channel that is closed when they change. It also
// reports whether a server has sent them. Those from the cache may lack some.
func (d *Federation) Current() (bundles []*trust.Bundle, synced bool, changed <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current != nil {
		bundles = slices.Clip(d.current.bundles)
	}
	return bundles, d.synced, d.changed.Next()
}
