package federation

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// An https_spiffe endpoint is verified by the roots that it served last. A peer that misses a rotation is therefore
// locked out, and trusts only the old root, even if that was stolen. So a Chancery's bundle names its bundle key, and
// peers verify the endpoint by that key's endorsement. The pin is stored inside the bundle, where other readers
// ignore it.

// servedByChancery reports whether the endpoint is a server of the trust domain's own CA. Any other endpoint may serve
// a copy of a Chancery's bundle, but has no endorsement.
func (r *configuredRelationship) servedByChancery() bool {
	return r.Profile == ProfileSPIFFE && r.EndpointID == trust.SystemID(r.Domain, "server")
}

// keys returns the keys that must endorse the endpoint, from the config, the stored bundle or the bootstrap file. Its
// Pin is "" if there are none, and the roots then verify the endpoint. stored is the domain's bundle, or nil.
func (r *configuredRelationship) keys(stored *spiffebundle.Bundle) (t endorsement.Trust) {
	if !r.servedByChancery() {
		return t
	}
	if stored == nil && r.bootstrap != "" {
		stored, _ = r.readBootstrap() // after an error, a fetch without a pin fails with it
	}
	if stored != nil && stored.Pin != "" {
		t = stored.Learned
		t.Pin = stored.Pin
	}
	return t.Configured(r.bundleKey)
}

// bundleOf returns the bundle of a federated trust domain, or nil.
func (k *known) bundleOf(td trust.Domain) *spiffebundle.Bundle {
	if f := k.byDomain[td]; f != nil {
		return f.bundle
	}
	return nil
}

// fetchKeys are the keys with which a fetch began, and those to which the endpoint's key history has led.
type fetchKeys struct{ before, after endorsement.Trust }

// pinForFetch returns the pin for a fetch that begins, and records it.
func (d *Controller) pinForFetch(r *configuredRelationship) string {
	keys := r.keys(d.known().bundleOf(r.Domain))
	d.verified.Store(r.Domain, fetchKeys{keys, keys})
	return keys.Pin
}

// verifyEndpoint follows an endpoint's key history, and checks its endorsement.
func (d *Controller) verifyEndpoint(r *configuredRelationship, cs tls.ConnectionState) error {
	k := d.verifiedBy(r.Domain)
	server := endorsement.ServerOf(cs)
	k.after = k.after.Follow(endorsement.HistoryOf(server))
	d.verified.Store(r.Domain, k)
	return k.after.Verify(server)
}

// verifiedBy returns the keys that were recorded for a trust domain's current fetch.
func (d *Controller) verifiedBy(td trust.Domain) fetchKeys {
	recorded, _ := d.verified.Load(td)
	k, _ := recorded.(fetchKeys)
	return k
}

// underPin returns a fetched bundle with the pin and the keys to store. It refuses a bundle that names another pin,
// because only a key history may change that. An endpoint can withdraw its pin, unless the config has the pin or a
// recovery key is known.
func (d *Controller) underPin(r *configuredRelationship, b *spiffebundle.Bundle) (*spiffebundle.Bundle, error) {
	keys := d.verifiedBy(b.Domain).after
	switch {
	case keys.Pin == "":
		return b, nil
	case b.Pin != "" && b.Pin != keys.Pin:
		return nil, fmt.Errorf("the bundle of %s names bundle key %s, but the pinned key is %s", b.Domain, b.Pin, keys.Pin)
	}
	pinned := *b
	pinned.Learned = endorsement.Trust{}
	if keys.Learned() {
		pinned.Learned = keys
	}
	if keys.Learned() || r.bundleKey != "" {
		pinned.Pin = keys.Pin
	}
	return &pinned, nil
}

// checkPin fails if the pin has changed since a fetch began. It reports whether the stored bundle has another key than
// the fetched one. The stored sequence number is then ignored: it is another CA's, or a thief may have raised it.
func (d *Controller) checkPin(doc *document.Document, r *configuredRelationship,
	b *spiffebundle.Bundle) (repinned bool, _ error) {
	k := d.verifiedBy(b.Domain)
	stored, err := document.ReadFederatedBundle(doc.Federated, b.Domain)
	if err != nil || stored == nil {
		return false, err
	}
	if current := r.keys(stored); current != k.before && current != k.after {
		return false, errors.New("the pinned bundle key changed during the fetch; its result is discarded")
	}
	return k.after.Pin != "" && stored.Pin != k.after.Pin, nil
}

// advertise adds this CA's keys to its bundles, and the pins of the peers that it follows through any rotation.
func (d *Controller) advertise(k *known) {
	var follows []string
	for td, r := range d.peers.Load().relation {
		if b := k.bundleOf(td); b != nil && b.Pin != "" && r.servedByChancery() {
			follows = append(follows, r.keys(b).Pin)
		}
	}
	slices.Sort(follows)
	pin := k.document.ServerPin(d.config.Domain)
	var own endorsement.Trust
	if state := k.document.Of(d.config.Domain); state != nil && len(state.History().Last().Recovery) > 0 {
		own = endorsement.Trust{Pin: pin}.Follow(state.KeyHistory)
	}
	for _, b := range slices.Concat(k.served, k.endpoint) {
		b.Pin = pin
		b.Follows = follows
		b.Learned = own
	}
}

// RotationNotes names the federated peers that must import this CA's bundle if its root is replaced. With urgent, the
// rotation may finish before their next fetch. A CA knows only the peers whose bundles it has or wants itself.
func (d *Controller) RotationNotes(urgent bool) []string {
	const remedy = "give each the output of `chancery trust export` for `chancery trust import`"
	k := d.known()
	e := d.config.Settings.endpoint
	switch {
	case e == nil && len(k.byDomain)+len(d.peers.Load().relation) > 0:
		return []string{fmt.Sprintf("this CA has no bundleEndpoint, so federated peers that trust it need an import: "+
			"%s. In distribute and again in retire, "+remedy, strings.Join(d.unpinned(k), ", "))}
	case e == nil || !urgent || Profile(e.Profile) != ProfileSPIFFE:
		return nil
	}
	var pin string
	if key := k.document.Of(d.config.Domain).BundleKey; key != nil {
		pin = trust.KeyFingerprint(key.Public)
	}
	notes := []string{fmt.Sprintf("readers of the bundle endpoint that pin this CA's bundle key drop the old root at "+
		"their first fetch after retire, within %s. Any other reader, such as SPIRE, keeps "+
		"trusting it if it misses distribute, until it imports the new bundle", text.Duration(d.config.Settings.hint))}
	if peers := d.unpinned(k, pin); len(peers) > 0 {
		notes = append(notes, fmt.Sprintf("federated peers that are not known to pin the bundle key need an import "+
			"if a deadline ends distribute before their next fetch: %s. After retire, "+remedy, strings.Join(peers, ", ")))
	}
	return notes
}

// unpinned returns the sorted names of the peers whose bundles do not say that they follow one of the pins.
func (d *Controller) unpinned(k *known, pins ...string) (names []string) {
	isOurs := func(pin string) bool { return pin != "" && slices.Contains(pins, pin) }
	for _, td := range d.peerDomains(k) {
		if b := k.bundleOf(td); b == nil || !slices.ContainsFunc(b.Follows, isOurs) {
			names = append(names, td.String())
		}
	}
	return names
}
