package distribute

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// TestD24AgentsAreSentFederatedDomains checks that agents receive federated bundles, signed by the bundle key, whenever
// the document adds, changes or removes them. If a bundle cannot be parsed, the error is recorded and there is still a
// message to send.
func TestD24AgentsAreSentFederatedDomains(t *testing.T) {
	a := start(newCA(t), "a")
	stream := a.connect(t)
	key := a.authority.Document().State(td).BundleKey.Public
	root := must(a.Source.Bundle()).Roots()[0] // any CA certificate will do
	set := func(all map[string]uint64) {
		t.Helper()
		next := map[string]*document.FederatedDomain{}
		for name, sequence := range all {
			b := &spiffebundle.Bundle{Domain: must(trust.ParseDomain(name)), Sequence: sequence, HasSequence: true}
			if sequence > 1 {
				b.Roots = append(b.Roots, root)
			}
			next[name] = &document.FederatedDomain{Bundle: must(b.Marshal()), Since: time.Now().UTC().Truncate(time.Second), Actor: "test"}
		}
		if err := a.authority.Change(t.Context(), func(d *document.Document) error { d.Federated = next; return nil }); err != nil {
			t.Fatal(err)
		}
	}
	var last uint64
	update := func(want string) {
		t.Helper()
		for {
			u := must(stream.Recv())
			m := u.GetFederation()
			f := new(chanceryv1.Federation)
			if m == nil {
				t.Fatal("an update says nothing of foreign domains")
			}
			if err := (trust.SignedFederation{Federation: m.GetFederation(), Signature: m.GetSignature(), Key: m.GetKey()}).Verify(key); err != nil {
				t.Fatal(err)
			}
			if err := proto.Unmarshal(m.GetFederation(), f); err != nil {
				t.Fatal(err)
			}
			if u.GetBundle() == nil || f.GetTrustDomain() != td.String() || f.GetVersion() < last || f.GetVersion() > a.authority.Document().Version {
				t.Fatalf("after version %d it is %v", last, u)
			}
			last = f.GetVersion()
			var out []string
			for _, b := range f.GetBundles() {
				out = append(out, fmt.Sprintf("%s/%d/%d", b.GetTrustDomain(), b.GetSequence(), len(b.GetRoots())))
			}
			if strings.Join(out, " ") == want {
				return
			}
		}
	}
	update("")
	set(map[string]uint64{"b.test": 7, "a.test": 1})
	update("a.test/1/0 b.test/7/1")
	set(map[string]uint64{"b.test": 8})
	update("b.test/8/1")
	before := last
	if err := a.authority.Change(t.Context(), func(d *document.Document) error {
		d.Federated["c.test"] = &document.FederatedDomain{Bundle: []byte("{}")}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	a.sender.mu.Lock()
	m := a.sender.federation.current()
	failure := a.sender.federation.lastError
	a.sender.mu.Unlock()
	if m == nil || failure == "" {
		t.Errorf("of a bundle that cannot be read it says %q", failure)
	}
	set(nil)
	update("")
	if last <= before {
		t.Errorf("version %d takes back what version %d said", last, before)
	}
}
