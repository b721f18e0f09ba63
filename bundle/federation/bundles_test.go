package federation

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestEndpointEmptiesAWithdrawnTrustDomain(t *testing.T) {
	s := newPartnership(t).server("a", nil)
	d := s.Controller
	target := pkitest.Must(trust.ParseDomain("target.example"))
	err := d.config.Authority.Change(t.Context(), func(next *document.Document) error {
		state := next.Of(d.config.Domain)
		state.Rotation = &document.Rotation{
			Migration: &document.Migration{From: d.config.Domain.String(), To: target.String()},
		}
		state.EndRotation("aborted", time.Now())
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	all := pkitest.Must(d.bundles())
	if len(all) != 2 || all[1].Domain != target || len(all[1].Roots)+len(all[1].Keys) > 0 ||
		all[1].Sequence != all[0].Sequence || all[1].Pin != all[0].Pin {
		t.Errorf("the endpoint serves %+v", all)
	}
	if err := d.refuseOurs(d.config.Authority.Document(), target); err != nil {
		t.Errorf("another CA cannot take the name: %v", err)
	}
}
