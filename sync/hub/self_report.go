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

// releaseName matches a version that is safe to print, such as "v1.2.0-rc.1+abc".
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

// quotable replaces a character that could control a terminal, end a quotation, or make text appear as a command.
func quotable(r rune) rune {
	switch {
	case r == '"', r == '`':
		return '\''
	case !unicode.IsPrint(r):
		return ' '
	}
	return r
}

// validTime copies a reported time in whole seconds, or returns nil if it is absent or invalid.
func validTime(t *timestamppb.Timestamp) *timestamppb.Timestamp {
	if !t.IsValid() {
		return nil
	}
	return &timestamppb.Timestamp{Seconds: t.GetSeconds()}
}

// Claims returns the health findings that the agent reports about itself. renewalAge is how long after the agent's last
// token its cluster still accepts an SVID instead. A finding with the time of that token does no harm until then, so
// its Hurts time is moved there if that is later.
func (a Agent) Claims(renewalAge time.Duration) (all []syncwire.Claim) {
	// An agent that asks for a node's pods without being a node agent is ignored: its findings would be shown under
	// the name of a node that it does not serve.
	if a.NodeMode && !a.Origin.NodeAgent {
		return nil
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
