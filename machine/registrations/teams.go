package registrations

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/internal/text"
)

// warnOfTeams warns a central admin, who has no scope, of changes that lock a team out of a machine or prune a team's
// registrations. If the command can ask its user for confirmation, it rejects the changes instead, so that the command
// asks.
func (g *Registry) warnOfTeams(ctx context.Context, changes ...change) error {
	if g.config.Teams == nil || rows.LimitOf(ctx) != nil {
		return nil
	}
	var effects []string
	for _, c := range changes {
		r := cmp.Or(c.after.Value, c.before.Value)
		switch team, within := g.config.Teams.TeamOf(r); {
		case team == "":
		case c.after.Value != nil && !within:
			effects = append(effects, fmt.Sprintf("%s is outside scope %s, so it locks that team out of %s", r.Path,
				team, targetOf(r)))
		case c.after.Value == nil && within:
			effects = append(effects, fmt.Sprintf("--prune without a narrower --prefix deletes registrations of scope %s", team))
		}
	}
	if len(effects) == 0 {
		return nil
	}
	warning := text.Shorten(strings.Join(collect.Distinct(effects), "; "), 2000) +
		" (docs/operate/admin.md#administration-by-teams)"
	if len(metadata.ValueFromIncomingContext(ctx, adminv1.AskFirst)) > 0 {
		return access.Reject(adminv1.ReasonAffectsTeam, "%s", warning)
	}
	notice.Send(ctx, warning+".")
	return nil
}
