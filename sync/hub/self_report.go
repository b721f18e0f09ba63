package hub

import (
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
)

var releaseName = regexp.MustCompile(`^[0-9A-Za-z][0-9A-Za-z.+_~-]{0,63}$`)

// validRelease returns what to show for a reported release.
func validRelease(reported string) string {
	if !releaseName.MatchString(reported) {
		return syncwire.OtherRelease
	}
	return reported
}

// validFindings copies the first finding of each known ID. Any pod can run an agent, so nothing else is kept.
func validFindings(reported []*chanceryv1.AgentFinding) (all []*chanceryv1.AgentFinding) {
	for _, id := range syncwire.AgentFindings {
		i := slices.IndexFunc(reported, func(f *chanceryv1.AgentFinding) bool { return f.GetId() == id })
		if i < 0 {
			continue
		}
		f := reported[i]
		all = append(all, &chanceryv1.AgentFinding{
			Id: id, Text: strings.Clone(strings.Map(quotable, text.Clip(f.GetText(), syncwire.MaxFindingText))),
			Hurts: validTime(f.GetHurts()), Attested: validTime(f.GetAttested()),
		})
	}
	return all
}

// quotable replaces what could control a terminal, end a quotation, or be shown as a command.
func quotable(r rune) rune {
	switch {
	case r == '"', r == '`':
		return '\''
	case !unicode.IsPrint(r):
		return ' '
	}
	return r
}

func validTime(t *timestamppb.Timestamp) *timestamppb.Timestamp {
	if !t.IsValid() {
		return nil
	}
	return &timestamppb.Timestamp{Seconds: t.GetSeconds()}
}

// Claims returns the agent's own findings. renewalAge is for how long after its last token its cluster accepts an SVID
// instead.
func (a Agent) Claims(renewalAge time.Duration) (all []syncwire.Claim) {
	if a.NodeMode && !a.Origin.NodeAgent {
		return nil // it would be named after a node that it does not serve
	}
	for _, f := range a.findings {
		c := syncwire.Claim{ID: f.GetId(), Text: f.GetText(), Hurts: f.GetHurts()}
		if end := f.GetAttested().AsTime().Add(renewalAge); f.Attested != nil && end.After(c.Hurts.AsTime()) {
			c.Hurts = timestamppb.New(end)
		}
		all = append(all, c)
	}
	return all
}
