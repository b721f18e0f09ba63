package server

import (
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/wait"
)

// Removing the last JWT key raises the generation outside a rotation, which the issuer and the CRLs must follow.
func TestServerFollowsTheRemovalOfJWTKeys(t *testing.T) {
	srv, stop := started(t, "")
	defer stop()
	for _, change := range []func(*document.DomainState){
		func(s *document.DomainState) { s.JWTChanges = 4 }, (*document.DomainState).ClearJWTKeys,
	} {
		if err := srv.state.authority.Change(t.Context(), func(d *document.Document) error {
			change(d.State(srv.state.settings.Storage.domain))
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	wait.Until(t, "the new generation is in use and acknowledged", func() bool {
		b, err := srv.Bundle()
		crls := srv.distributor.Istio().CRLs().Bundle
		return err == nil && b.Generation() == 6 && crls != nil && crls.Generation() == 6 &&
			srv.state.statusRecords.Mine().Acknowledged == srv.state.authority.Document().Version && srv.readiness.ready() == nil
	})
}
