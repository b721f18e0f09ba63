package status

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
)

// summary prints labeled rows with aligned values. Every row has its label, so that the output can be filtered.
type summary struct {
	out io.Writer
	all *status.Installation // nil if only one server's state is known
}

func (w summary) row(label, format string, args ...any) {
	cli.Row(w.out, fmt.Sprintf("%-16s ", label), health.OneLine(fmt.Sprintf(format, args...)))
}

// print prints every row of a server's state, as --verbose shows it.
func (w summary) print(s *health.State) {
	w.server(s)
	w.replicas(s)
	w.row("trust domain", "%s", s.TrustDomain)
	if r := s.Rotation; r != nil {
		w.rotation(s.Time, r)
	}
	w.certificates(s)
	w.keys(s)
	if r, where := w.requests(s); r != nil {
		w.row("issued", "%s%s", countOf(w.period(s), r.Issued), where)
		w.row("refused", "%s%s", countOf(w.period(s), r.Refused), where)
		for _, reason := range slices.Sorted(maps.Keys(r.Reasons)) {
			w.row("refused", "%s: %s", reason, countOf(w.period(s), r.Reasons[reason]))
		}
	}
	if c := s.CRLs; c != nil {
		w.crls(s.Time, c)
	}
	w.agents(s)
	w.absentMachines()
	w.federation(s)
	w.clusters(s)
	if s.Document != nil {
		w.document(s)
	}
	if s.Store != nil {
		w.store(s.Time, s.Store)
	}
	if a := s.AuditLog; a != nil {
		w.row("audit log", "%s, %s%s", a.Path, text.Bytes(a.Bytes), orError(a.Error))
	}
	if l := s.IssuanceLog; l != nil {
		w.row("issuance log", "%s, %s, checkpoint of %d signed %s%s%s", l.Dir, text.Count(l.Size, "entry"),
			l.Covered, ago(s.Time, l.Checkpoint), orError(l.Error), orError(l.CheckpointError))
	}
	if s.Storage != nil {
		w.storage(s.Storage)
	}
	w.capacity(s.Capacity)
}

func (w summary) server(s *health.State) {
	switch {
	case !s.Running:
		w.row("server", "not queried; this is the stored state")
	case s.NotReady == "":
		w.row("server", "ready, started %s%s", ago(s.Time, s.Started), releaseClause(s.Release))
	default:
		w.row("server", "NOT READY, started %s%s", ago(s.Time, s.Started), releaseClause(s.Release))
	}
}

// rotation summarizes a rotation; `chancery rotate status` has the details.
func (w summary) rotation(now time.Time, r *health.Rotation) {
	line := fmt.Sprintf("%s, started %s, in phase %s since %s",
		strings.TrimPrefix(r.Name(), "rotation "), ago(now, &r.Started), r.Phase, text.Time(r.Since))
	if r.Back {
		line += ", ROLLED BACK"
	}
	if r.Paused != nil {
		line += ", PAUSED"
	}
	for _, g := range r.Gates {
		if g.Passed {
			continue
		}
		line += ", waiting for " + g.Awaited()
		if g.Want > 0 {
			line += fmt.Sprintf(" (%d of %d)", g.Have, g.Want)
		}
	}
	w.row("rotation", "%s%s", line, orError(r.Failure))
}

func (w summary) certificates(s *health.State) {
	name := func(c health.Certificate) string {
		if c.Kind == health.KindServer {
			return c.Subject
		}
		return c.ID
	}
	var kindWidth, stateWidth, nameWidth int
	for _, c := range s.Certs {
		kindWidth = max(kindWidth, len(c.Kind))
		stateWidth = max(stateWidth, len(c.State))
		nameWidth = max(nameWidth, len(name(c)))
	}
	for _, c := range s.Certs {
		notes := ""
		if c.InUse {
			notes = "  in use"
		}
		if c.Tainted != nil {
			notes += "  TAINTED since " + text.Time(*c.Tainted)
		}
		w.row("certificate", "%-*s  %-*s  %-*s  expires %s, %s left (%.0f %%)%s",
			kindWidth, c.Kind, stateWidth, c.State, nameWidth, name(c), text.Time(c.NotAfter),
			health.Span(time.Duration(c.SecondsLeft)*time.Second), 100*c.ShareLeft, notes)
	}
	w.row("issuer", "renewed by: %s", s.RenewedBy)
	if d := s.Document; d != nil && d.Requested != nil {
		next := "waiting for `chancery authority import`"
		if s.RenewedBy == health.RenewedByParent {
			next = "the parent has not signed it yet"
		}
		w.row("issuer", "requested %s; %s", ago(s.Time, d.Requested), next)
	}
}

func (w summary) keys(s *health.State) {
	for _, k := range s.Keys {
		var health string
		switch {
		case k.Unknown != "":
			health = "unknown: " + k.Unknown
		case k.Error != "":
			health = "CANNOT SIGN: " + k.Error
		case k.Checked == nil:
			health = "not checked yet"
		default:
			took := time.Duration(k.SignSeconds * float64(time.Second)).Round(time.Microsecond)
			health = fmt.Sprintf("signs in %s, checked %s", took, ago(s.Time, k.Checked))
		}
		w.row("key", "%s, %s: %s", k.Name, k.Store, health)
	}
}

func (w summary) crls(now time.Time, c *health.CRLs) {
	next := "none"
	if c.NextUpdate != nil && len(c.Off) == 0 {
		next = fmt.Sprintf("next update %s (%s left)", text.Time(*c.NextUpdate), health.Span(c.NextUpdate.Sub(now)))
	}
	w.row("revocations", "%d, covering %s", c.Revocations, text.Count(c.Certificates, "certificate"))
	w.row("CRLs", "%s%s", next, orError(c.Error))
}

// federation summarizes the federated trust domains; `chancery trust list` has the details.
func (w summary) federation(s *health.State) {
	for _, f := range s.Federation {
		bundle := "no bundle yet"
		if f.Since != nil {
			bundle = fmt.Sprintf("%s, bundle accepted %s", text.Count(f.Roots, "root"), ago(s.Time, f.Since))
		}
		w.row("federation", "%s, %s%s", f.TrustDomain, bundle, orError(f.Error))
	}
	if f := s.SPIRE; f != nil {
		w.row("SPIRE", "followed, %s, %s", text.Count(f.Roots, "root"), text.Count(f.JWTKeys, "JWT key"))
	}
	if e := s.BundleEndpoint; e != nil {
		w.row("bundle endpoint", "%s%s", e.Listen, orError(e.Error))
	}
}

func (w summary) clusters(s *health.State) {
	for _, c := range s.Clusters {
		if c.NotReady == "" {
			w.row("cluster", "%s ready", c.Name)
		} else {
			w.row("cluster", "%s NOT READY", c.Name)
		}
	}
	if p := s.Policies; p != nil {
		w.row("policies", "%s, %d invalid, rejected by the proxies of %s%s",
			text.Count(p.Objects, "object"), p.Invalid, text.Count(p.Rejected, "workload"), orError(p.Error))
	}
	k := s.Kubernetes
	parts := [][2]string{{"signing", k.Signing}, {"publishing", k.Publishing}, {"secure naming", k.Naming}}
	for _, part := range parts {
		if part[1] != "" {
			w.row("Kubernetes", "%s%s", part[0], orError(part[1]))
		}
	}
}

func (w summary) document(s *health.State) {
	d := s.Document
	w.row("document", "version %d, bundle generation %d", d.Version, d.Generation)
	if d.BundleKey != "" {
		w.row("bundle key", "%s%s", d.BundleKey, orError(d.BundleKeyError))
	}
	if s.JWT != nil {
		w.row("jwt key", "%s%s", cmp.Or(s.JWT.ActiveKey, "none"), orError(s.JWT.Error))
	}
	for _, l := range d.Logs {
		w.row("log", "%d  %s", l.ID, cmp.Or(l.Key, "no issuance log"))
	}
}

// store prints the store and the replicas that share it.
func (w summary) store(now time.Time, st *health.Store) {
	confirmed := "confirmed " + ago(now, st.Confirmed)
	if st.Confirmed == nil {
		confirmed = "not confirmed yet"
	}
	w.row("store", "%s, %s, %s%s", st.Kind, st.Location, confirmed, orError(st.Error))
	if st.Imported != nil {
		w.row("store", "restored from an export %s, by %s", ago(now, st.Imported), st.By)
	}
	if st.Kind == health.StoreSQLite && len(st.Replicas) < 2 {
		return
	}
	for i := range st.Replicas {
		w.row("replica", "%s", describeReplica(now, &st.Replicas[i])+w.answerOf(&st.Replicas[i]))
	}
}

// ReplicaLine describes a replica in one line.
func ReplicaLine(now time.Time, r *health.Replica) string {
	return "replica " + describeReplica(now, r)
}

func describeReplica(now time.Time, r *health.Replica) string {
	parts := []string{r.Name, fmt.Sprintf("log %d", r.LogID)}
	if r.LogSize != nil {
		parts[1] += " with " + text.Count(*r.LogSize, "entry")
	}
	switch {
	case r.Own:
		parts = append(parts, "this server")
	case r.Seen != nil:
		parts = append(parts, "seen "+ago(now, r.Seen))
	case r.DeclaredDead == nil: // a dead one's record may have gone to its successor
		parts = append(parts, "never seen")
	}
	if r.Acknowledged > 0 {
		parts = append(parts, fmt.Sprintf("at version %d", r.Acknowledged))
	}
	if r.IsLeader {
		parts = append(parts, "leader")
	}
	if r.DeclaredDead != nil {
		parts = append(parts, "declared dead "+ago(now, r.DeclaredDead))
	}
	if r.Failure != "" {
		parts = append(parts, "UNUSABLE: "+r.Failure)
	}
	return strings.Join(parts, ", ")
}

// releaseClause ends a row with a release, or with the counts of several.
func releaseClause(releases string) string {
	if releases == "" {
		return ""
	}
	return "; release " + releases
}

// countOf formats the counts of requests. If period is less than a whole hour, the hourly count is left out.
func countOf(period string, c health.Count) string {
	if !strings.HasPrefix(period, status.WholeHour) {
		return fmt.Sprintf("%d in the last minute, %d %s", c.Minute, c.Total, period)
	}
	return fmt.Sprintf("%d in the last minute, %d %s, %d since startup", c.Minute, c.Hour, period, c.Total)
}

// orError returns the clause that ends a row with an error, or "" if there is none.
func orError(why string) string {
	if why == "" {
		return ""
	}
	return ", FAILS: " + why
}

func ago(now time.Time, t *time.Time) string {
	if t == nil {
		return "at an unknown time"
	}
	return health.Span(max(0, now.Sub(*t))) + " ago" // a check can run just after now was recorded
}

func (w summary) storage(s *usage.Status) {
	w.row("log retention", "%s", s.RetentionText())
	for _, d := range s.Disks {
		trend := "growth not measured yet"
		if span := time.Duration(d.ObservedSeconds) * time.Second; d.DaysLeft != nil {
			trend = fmt.Sprintf("%.0f d left at the growth rate of the last %s", *d.DaysLeft, health.Span(span))
		} else if span >= time.Minute {
			trend = "no growth in the last " + health.Span(span)
		}
		w.row("disk", "%s, %s free, %s", d.Path, text.Bytes(d.FreeBytes), trend)
	}
}

// capacity shows the fullest limit. The JSON output has all.
func (w summary) capacity(limits []health.Capacity) {
	if len(limits) == 0 {
		return
	}
	share := func(c health.Capacity) float64 { return float64(c.Used) / float64(c.Limit) }
	c := slices.MaxFunc(limits, func(a, b health.Capacity) int { return cmp.Compare(share(a), share(b)) })
	w.row("fullest limit", "%s, %s", c.Name, c)
}
