package server

import (
	"fmt"

	"github.com/chancery-project/chancery/ca/durable"
	"github.com/chancery-project/chancery/internal/adminapi"
	"github.com/chancery-project/chancery/internal/lib/pki/endorsement"
	"github.com/chancery-project/chancery/internal/lib/sys"
)

// writePin stores the CA pin beside a file of roots. Without a pin it removes that file, as after the restore of a
// backup on which an earlier release can start.
func writePin(roots, pin string) (err error) {
	path := endorsement.PinFile(roots)
	if pin != "" {
		err = durable.ReplaceShared(path, []byte(pin+"\n"), 0o644)
	} else {
		err = sys.IgnoreMissing(durable.RemoveFile(path))
	}
	if err != nil {
		return fmt.Errorf("updating %s: %w", path, err)
	}
	return nil
}

// endorsementProblems reports that clients cannot yet tell this CA's servers from those of another CA under its root.
func (s *Server) endorsementProblems() []*adminapi.Problem {
	if s.distributor.ServerPin() != "" || !s.distributor.MayShareRoot() {
		return nil
	}
	return []*adminapi.Problem{{
		Id: "servers.unbound", Subject: fmt.Sprintf("trust domain %s", s.authority.Present()),
		Text: "has a root that other CAs may share, and its agents accept a server from any CA under that root",
	}}
}
