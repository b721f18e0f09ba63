package federation

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

func TestAnInheritedBundleLastsOnlyWhileSomethingRefreshesIt(t *testing.T) {
	for name, configured := range map[string]bool{"the parent is gone": false, "the config fetches it": true} {
		t.Run(name, func(t *testing.T) {
			w := newPartnership(t).serve()
			var relations []RelationshipConfig
			if configured {
				relations = w.federated()
			}
			s := w.server("a", relations)
			if !s.k.Election.TakeLease(t.Context()) {
				t.Fatal("the server does not lead")
			}
			if err := s.k.Change(t.Context(), func(next *document.Document) (err error) {
				b := must(spiffebundle.Parse(partner, w.json()))
				next.Federated, _, err = document.StoreFederated(nil, b, document.ActorParent, false, time.Now())
				return err
			}); err != nil {
				t.Fatal(err)
			}
			if aliased := w.server("b", nil, partner); aliased.err == nil {
				t.Error("a server starts with the inherited trust domain as its alias")
			}
			s.run(t)
			wait.Until(t, "the bundle is no longer the parent's", func() bool {
				return !s.k.Document().Federated[partner.String()].Inherited()
			})
			if has := s.stored() != nil; has != configured {
				t.Errorf("the server has the bundle: %t", has)
			}
		})
	}
}
