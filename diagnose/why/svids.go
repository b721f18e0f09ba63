package why

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
)

// svidCheck compares the certificates that agents and direct clients have with those that the replicas issued.
type svidCheck struct {
	report *Report
	in     *inspection

	usable bool // one of the certificates has not expired and is not revoked
}

// checkAgentIdentity checks that an agent has an SVID for one identity, and that its last renewal succeeded.
func (s *svidCheck) checkAgentIdentity(kind string, id *adminv1.AgentIdentity) {
	of := ""
	if id.GetName() != "" {
		of = " for registration " + id.GetName()
	}
	if id.GetSvid() == nil {
		s.report.AddBehind("svid", "see the refusals below, and the agent's log", "the agent has no SVID%s: %s", of,
			cmp.Or(id.GetError(), "its first request has not been answered"))
		return
	}
	s.checkHeld(kind, id.GetSvid(), id.GetName() != "")
	if id.GetError() != "" {
		s.report.Add("svid", Problem, "fix the cause before the SVID expires; the agent keeps trying",
			"the agent's last renewal%s failed: %s", of, id.GetError())
	}
}

// checkHeld compares an SVID that an agent holds with the last one that any replica issued for the same ID. kind is the
// kind of agent. registered is set if the SVID comes from a registration, so that its ID may differ from the subject's
// own.
func (s *svidCheck) checkHeld(kind string, held *certificate, registered bool) {
	who := "the agent holds"
	registered = registered || kind == KindMachine
	if registered {
		who += ", for " + held.GetSpiffeId() + ","
	}
	if !s.checkUsable(held, who, "the agent renews it as soon as it may; if it does not, read its log") {
		return
	}
	if expected := s.report.SPIFFEID; !registered && expected != "" && held.GetSpiffeId() != expected {
		const format = "the agent's SVID is for %s; the next is for %s"
		if pathOf(held.GetSpiffeId()) == pathOf(expected) { // a migration takes effect with the next renewal
			s.report.Add("svid", Note, "", format, held.GetSpiffeId(), expected)
		} else {
			s.report.Add("svid", Problem, "restart the agent without its cache", format, held.GetSpiffeId(), expected)
		}
	}
	last := collect.Find(s.in.issued, func(c *certificate) bool {
		return c.GetVia() == kind && pathOf(c.GetSpiffeId()) == pathOf(held.GetSpiffeId())
	})
	isLast := func(c *certificate) bool { return last != nil && bytes.Equal(last.GetSerial(), c.GetSerial()) }
	isLogged := func(c *certificate) bool { return c.GetVia() == "log" && bytes.Equal(c.GetSerial(), held.GetSerial()) }
	others := s.sharingIdentity(held)
	switch {
	case isLast(held):
		s.report.Add("svid", OK, "", "%s %s, the last that the server issued", who, s.in.describe(held))
	case kind == KindNode && slices.ContainsFunc(others, isLast):
		s.report.Add("svid", OK, "", "%s %s, and also the last that the server issued for this ID", who,
			s.in.describe(held))
	case last != nil && kind == KindMachine && len(others) > 0:
		s.report.Add("svid", Unknown, "",
			"%s %s; several registrations have this identity, and the server remembers only "+
				"the last certificate", who, s.in.describe(held))
	case last != nil && !last.GetNotAfter().AsTime().Before(held.GetNotAfter().AsTime()):
		s.report.AddBehind("svid", fixAgentLog+" for why it did not accept the newer one",
			"%s %s, but the server last issued %s", who, s.in.describe(held), s.in.describe(last))
	case slices.ContainsFunc(s.in.issued, isLogged):
		s.report.Add("svid", OK, "", "%s %s, which is in the issuance log", who, s.in.describe(held))
	default:
		s.report.Add("svid", Unknown, "ask again after the next renewal",
			"%s %s, which no replica that answered has issued since it started or has found in its log",
			who, s.in.describe(held))
	}
}

// sharingIdentity returns the other SVIDs of the same identity that agents hold.
func (s *svidCheck) sharingIdentity(held *certificate) (others []*certificate) {
	for _, from := range s.in.Answers {
		for _, a := range from.GetAgents() {
			for _, o := range identitiesOf(a.GetReport()) {
				if o.GetSvid() != held && o.GetSvid().GetSpiffeId() == held.GetSpiffeId() {
					others = append(others, o.GetSvid())
				}
			}
		}
	}
	return others
}

// checkUsable reports whether a certificate is known to be valid, and adds a finding if not. who starts the finding's
// sentence, as in "the agent holds". It sets s.usable unless the certificate is revoked or has expired.
func (s *svidCheck) checkUsable(c *certificate, who, fix string) bool {
	switch {
	case c.GetRevoked():
		s.report.AddBehind("svid", fix, "%s %s, which is revoked", who, s.in.describe(c))
	case s.in.expired(c):
		s.report.Add("svid", Problem, fix, "%s %s", who, s.in.describe(c))
	case c.GetRevocationUnknown():
		s.usable = true
		s.report.Add("svid", Unknown, "ask again shortly", "%s %s; the server is still loading its revocations", who,
			s.in.describe(c))
	default:
		s.usable = true
		return true
	}
	return false
}

// pathOf returns the path of a SPIFFE ID, which a migration keeps.
func pathOf(id string) string {
	_, path, _ := strings.Cut(strings.TrimPrefix(id, "spiffe://"), "/")
	return path
}
