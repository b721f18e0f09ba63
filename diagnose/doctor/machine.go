package doctor

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/sys"
)

// checkEnrollment takes the place of checkToken for a machine's agent. The server's address comes from the enrollment.
func (e *agentExam) checkEnrollment(ctx context.Context) {
	dir := e.agent.Machine.StateDir
	subject := "enrollment in " + dir
	m, err := e.agent.LoadEnrollment()
	switch {
	case errors.Is(err, fs.ErrPermission):
		e.unchecked(subject, err)
	case err != nil:
		e.found("enrollment.unusable", health.Critical, subject, "cannot be used: %v", err)
	default:
		e.facts.Identity = m.ID.String()
		e.facts.Machine = m.Name
		e.checkDirectory(dir, -1)
		e.checkFile(file{what: "machine key", path: filepath.Join(dir, "machine.json"), maxMode: 0o600}, -1)
	}
	if id, ok := sys.DirectoryOwner(dir); ok {
		search := ownerSearch{exam: &e.exam, user: int64(id.UID), seen: map[string]bool{}}
		search.directory(ctx, dir, "", false)
	}
}
