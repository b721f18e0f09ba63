package controller

import (
	"context"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/planner"
)

// ReadmitTerms is what an admin confirms by readmitting a root.
const ReadmitTerms = "the thief has neither the root's key nor another certificate under it"

// readmit lifts the bar on a root whose stolen issuer has expired. It changes no trust: only a rotation does that.
func (m *Manager) readmit(ctx context.Context, actor string, c Change) error {
	if m.config.Follows {
		return planner.ErrFollows
	}
	a := m.config.Authority
	now := a.Clock().Earliest(time.Now())
	do := func(d *document.Document) error {
		return d.Of(m.config.Domain).Readmit(c.Root, c.Stolen, now)
	}
	if err := do(a.Document().Clone()); err != nil {
		return err
	}
	detail := fmt.Sprintf("rotate readmit: root %s, because %q; the admin confirms that %s", c.Root, c.Because, ReadmitTerms)
	return m.store(ctx, actor, detail, do)
}
