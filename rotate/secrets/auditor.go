package secrets

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
)

// namesPerRecord bounds the size of an audit record.
const namesPerRecord = 50

// leftAuditor writes to the audit log which Secrets a rotation has proceeded without, by a skip, an override or its
// deadline. It names each once in a rotation.
type leftAuditor struct {
	config Config

	rotation string // the ID of the one that named is about
	named    map[string]bool
}

// record audits the results of left that it has not named yet. r may be nil.
func (a *leftAuditor) record(r *document.Rotation, left func() []string) {
	if !hasGate(r) || len(r.Overrides) == 0 {
		return
	}
	if r.ID != a.rotation {
		a.rotation = r.ID
		a.named = map[string]bool{}
	}
	names := collect.Filter(left(), func(name string) bool { return !a.named[name] })
	for chunk := range slices.Chunk(names, namesPerRecord) {
		for _, name := range chunk {
			a.named[name] = true
		}
		a.config.Logger.Warn("the rotation proceeds without these Secrets", "rotation", r.ID, "certificates", chunk)
		a.config.Log.AppendAsync(audit.Record{
			Event: audit.Admin, Actor: audit.ServerActor(a.config.Replica.ReplicaName()),
			Detail: fmt.Sprintf("rotation %s goes on in phase %s without: %s", r.ID, r.Phase,
				strings.Join(chunk, "; ")),
		})
	}
}
