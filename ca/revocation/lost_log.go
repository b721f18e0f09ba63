package revocation

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/internal/text"
)

// mayBeValid reports whether a replica's log may hold a valid certificate. For a replica that was declared dead, until
// is a clause for messages that says when its certificates expire. Caller holds mu.
func (m *Manager) mayBeValid(doc *document.Document, l *document.LogState) (until string, valid bool) {
	if l.DeclaredDead == nil {
		return "", true
	}
	last := m.config.Authority.LastExpiry(doc, l)
	if n := m.peers.statusOf(l); n != nil && !last.IsZero() && n.Evidence.MaxNotAfter.After(last) {
		last = n.Evidence.MaxNotAfter
	}
	return "; its certificates may be valid until " + text.Time(last) + ", or until their root is replaced",
		time.Now().Before(last)
}

// searchClosedLogs calls each for the revoked certificates in the logs that this server set aside after a recovery, as
// DIR.before-TIME. Those logs still count as missing, because a thief may have continued a copy. Caller holds mu.
func (m *Manager) searchClosedLogs(ctx context.Context, since time.Time, each func(Certificate)) {
	doc := m.config.Authority.Document()
	if m.config.Issuance == nil || doc.Of(m.config.Domain).Recovered == nil {
		return
	}
	own := filepath.Clean(m.config.Issuance.Dir())
	beside, _ := os.ReadDir(filepath.Dir(own)) // missingLogs reports the logs in any case
	for _, entry := range beside {
		if !strings.HasPrefix(entry.Name(), filepath.Base(own)+".before-") {
			continue
		}
		dir := filepath.Join(filepath.Dir(own), entry.Name())
		key, _ := issuelog.PublicKey(dir)
		for _, l := range m.others(doc) {
			if _, valid := m.mayBeValid(doc, l); !valid || key == "" || l.Key != key {
				continue
			}
			found := func(_ int64, c Certificate) error { each(c); return nil }
			s := search{
				all: m.predicates, wanted: m.predicates, since: since, each: found,
				ancestors: m.ancestors, renewals: true,
			}
			if _, err := m.searchLog(ctx, dir, key, s); err != nil {
				m.config.Logger.Warn("cannot search a closed issuance log", "dir", dir, "reason", err.Error())
			}
		}
	}
}
