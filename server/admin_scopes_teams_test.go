package server

import (
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

const (
	local      = "spiffe://cluster.local"
	sam        = local + "/admin/sam"
	teamScopes = `scopes:
- {name: team, admins: [` + sam + `], idPaths: [/team, /ns/team], dnsSuffixes: [team.example.org], commonNames: [team_*],
   machines: [team-*], groups: [team, team-*]}
- {name: team2, admins: [` + local + `/admin/tom], idPaths: [/team2], machines: [team2-*], groups: [team2]}
`
)

var anHour = durationpb.New(time.Hour)

// pool lists values inside and outside the scope "team". The tests judge by these lists, not by the server's rules.
type pool struct{ in, out []string }

func (p pool) has(value string) bool { return slices.Contains(p.in, value) }

var (
	teamMachines = pool{
		[]string{"team-1", "team-2", "team-3", "team-ci", "team-new", "team-gone", "team-banned", "team-lent",
			"team-guest", "team-watched", "team-promised", "team-former"},
		[]string{"team2-1", "team2-gone", "myteam-1"},
	}
	teamGroups = pool{[]string{"", "team", "team-watch", "team-mixed"}, []string{"team2", "teams"}}
	teamPaths  = pool{
		[]string{"/team", "/team/web", "/team/db", "/team/host", "/team/stray"},
		[]string{"/team2", "/team2/web", "/teams/x", "/team/../team2", "/admin/alice", "/admin/sam", "/admin/tom",
			"/chancery/server", "/machine/team2-1", "/machine/team-1/x", "/ns/ci/sa/deploy", "/team/ns/ci/sa/deploy"},
	}
	teamDNSNames = pool{
		[]string{"team.example.org", "*.team.example.org"},
		[]string{"*.example.org", "myteam.example.org", "team.example.org.net"},
	}
	teamCommonNames = pool{[]string{"", "team_app"}, []string{"team2", "team_app.example.net", "postgres"}}
)

func teamPath(path string) bool {
	name, ok := strings.CutPrefix(path, "/machine/")
	return teamPaths.has(path) || (ok && teamMachines.has(name))
}

// teamEntry reports whether an entry is within the scope "team".
func teamEntry(name string, entry any) bool {
	switch e := entry.(type) {
	case *document.Machine:
		return teamMachines.has(name) && teamGroups.has(e.Group) && teamPath(e.Path)
	case *document.JoinToken:
		return teamMachines.has(e.Name) && teamGroups.has(e.Group) && teamPath(e.Path)
	case *document.Eviction:
		return teamMachines.has(name) && e.Subject == ""
	}
	r := entry.(*document.Registration)
	target := (r.Group != "" && teamGroups.has(r.Group)) || teamMachines.has(r.Machine)
	names := !slices.ContainsFunc(r.DNSNames, func(n string) bool { return !teamDNSNames.has(n) })
	return target && names && teamPath(r.Path) && teamCommonNames.has(r.CommonName)
}

// twoTeams is a server with the entries, certificates and revocations of two teams. Some names of the first are also
// used by the second. The word "secret" is in every value that no request has, and that the first may not read.
type twoTeams struct {
	remoteServer
	leaves []*x509.Certificate
}

func startTeams(t *testing.T) *twoTeams {
	w := &twoTeams{remoteServer: startRemote(t, teamScopes)}
	w.populate()
	key := must(ca.GenerateKey(ca.P256))
	issuer := must(w.state.authority.Signing.Issuer())
	for _, c := range [][2]string{
		{"/team/web", "team-1"}, {"/team/db", "team-2"}, {"/team/db", "team2-secret"}, {"/team2/web", "team2-1"},
		{"/team2/secret", "team-former"}, {"/team2/secret", "team-lent"}, {"/admin/alice", ""},
	} {
		token := must(issuer.Prepare(w.state.settings.profile.ForMachines(), ca.Request{
			ID: must(trust.ParseID(local + c[0])), PublicKey: key.Public(),
			Requester:   audit.Requester{Cluster: csr.MachineCluster, Node: c[1]},
			Attestation: &ca.Attestation{Cluster: csr.MachineCluster, Node: c[1], Time: time.Now()},
		}))
		w.leaves = append(w.leaves, must(x509.ParseCertificate(must(issuer.Issue(t.Context(), token)).DER)))
		id := must(trust.ParseID(local + c[0]))
		leaf := evidence.Leaf{Serial: fmt.Sprintf("%x", w.leaves[len(w.leaves)-1].SerialNumber.Bytes()),
			Issuer: issuer.SKI(), NotAfter: time.Now().Add(time.Hour)}
		caller := csr.Caller{ID: id, Cluster: csr.MachineCluster, Node: c[1], Machine: c[1]}
		w.inspection.IssuedToAgent(csr.AgentCertificate{Caller: caller, ID: id, Leaf: leaf})
		w.inspection.Refused(csr.RefusedRequest{Caller: caller, Requested: id.String(), Denial: new(csr.Denial)})
		w.distributor.Consumers().Recorder.ToClient(evidence.Client{
			Cluster: csr.MachineCluster, Location: csr.MachineCluster + "/" + c[1], Identity: id.String(), API: "native",
		}, leaf)
	}
	for _, p := range []*chanceryv1.Predicate{
		{SpiffeId: local + "/team2"}, {SpiffeId: local + "/team2/revoked-secret"}, {Node: "@machines/team2-old-secret"},
		{SpiffeId: local + "/team"}, {SpiffeId: local + "/team/stray"},
	} {
		must(chanceryv1.NewAdminClient(w.socket()).Revoke(t.Context(), &chanceryv1.RevokeRequest{Predicate: p}))
	}
	return w
}

// populate stores the entries, and puts back those that a test has removed.
func (w *twoTeams) populate() {
	now := time.Now().UTC().Truncate(time.Second)
	must(0, w.state.rows.Change(w.t.Context(), func(tx *rows.Tx) error {
		for name, m := range map[string]document.Machine{
			"team-1": {Path: "/machine/team-1", Group: "team"}, "team-2": {Path: "/team/host", Group: "team-mixed"},
			"team-ci":   {Path: "/team/host", Method: "ci", Subject: "repository"},
			"team-lent": {Path: "/machine/team-lent"}, "team-guest": {Path: "/team2/secret"},
			"team-watched": {Path: "/machine/team-watched", Group: "team-watch"},
			"team2-1":      {Path: "/team2/web", Group: "team2"}, "team2-secret": {Path: "/team/stray"},
			"team2-mixed-secret": {Path: "/team2/secret", Group: "team-mixed"},
		} {
			m.UID = name
			m.Key = make([]byte, 32)
			m.Enrolled = now
			if m.Method == "" {
				m.Method = rows.MethodJoinToken
				m.Subject = name
			}
			rows.Machines.Put(tx, name, &m)
		}
		for i, r := range []document.Registration{
			{Path: "/team2/secret", Group: "team2"}, {Path: "/team2/secret", Machine: "team-lent"},
			{Path: "/team2/secret", Group: "team-watch"}, {Path: "/team/web", Machine: "team2-secret"},
			{Path: "/team/web", Machine: "team-3", DNSNames: []string{"secret.example.org"}},
			{Path: "/team/db", Group: "team"},
		} {
			r.Selectors = []string{"uid:1"}
			r.Created = now
			rows.Registrations.Put(tx, fmt.Sprintf("%020x", i), &r)
		}
		for i, t := range []document.JoinToken{
			{Name: "team2-new-secret", Path: "/team2/secret"}, {Name: "team-promised", Path: "/team2/secret"},
			{Name: "team-new", Path: "/team/host"},
		} {
			t.Hash = make([]byte, 32)
			t.Expires = now.Add(time.Hour)
			rows.JoinTokens.Put(tx, fmt.Sprintf("%012x", i), &t)
		}
		for name, subject := range map[string]string{"team-gone": "", "team-banned": "secret", "team2-gone": ""} {
			rows.Evictions.Put(tx, name, &document.Eviction{Method: "ci", Subject: subject, Time: now})
		}
		return nil
	}))
}

// entries returns every entry by its kind and name.
func (w *twoTeams) entries() map[[2]string]any {
	all := map[[2]string]any{}
	addEntries(all, "machine", rows.Machines.Find(w.state.rows))
	addEntries(all, "token", rows.JoinTokens.Find(w.state.rows))
	addEntries(all, "eviction", rows.Evictions.Find(w.state.rows))
	addEntries(all, "registration", rows.Registrations.Find(w.state.rows))
	return all
}

func addEntries[T any](all map[[2]string]any, kind string, entries []rows.Entry[T]) {
	for _, e := range entries {
		all[[2]string{kind, e.Name}] = e.Value
	}
}

// requests makes random requests of any type. Most values are valid and within the scope, so that a request often
// crosses just one boundary.
type requests struct {
	*rand.Rand
	w *twoTeams
}

func (g requests) oneOf(values ...string) string { return values[g.IntN(len(values))] }

func (g requests) from(p pool) string {
	if g.IntN(6) == 0 {
		return g.oneOf(p.out...)
	}
	return g.oneOf(p.in...)
}

func (g requests) fill(m protoreflect.Message) proto.Message {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if v := g.value(m, f); v.IsValid() && f.IsList() {
			m.Mutable(f).List().Append(v)
		} else if v.IsValid() {
			m.Set(f, v)
		}
	}
	switch q := m.Interface().(type) {
	case *adminv1.CreateRegistrationRequest:
		if q.Group != "" {
			q.Machine = ""
		}
	case *chanceryv1.Predicate:
		return []*chanceryv1.Predicate{
			{Serial: q.Serial}, {SpiffeId: q.SpiffeId}, {Node: q.Node}, {Node: q.Node, IssuedBefore: q.IssuedBefore},
			{IssuedBefore: q.IssuedBefore}, q,
		}[g.IntN(6)]
	}
	return m.Interface()
}

// value returns a value for a field, or an invalid one to leave it unset.
func (g requests) value(m protoreflect.Message, f protoreflect.FieldDescriptor) (v protoreflect.Value) {
	switch name := string(f.Name()); {
	case f.IsMap() || name == "wait":
	case name == "ttl" && f.Message() != nil:
		return protoreflect.ValueOf(anHour.ProtoReflect())
	case name == "issued_before":
		return protoreflect.ValueOf(timestamppb.Now().ProtoReflect())
	case name == "entries" && f.Kind() == protoreflect.BytesKind:
		entry := g.fill(new(adminv1.FileEntry).ProtoReflect()).(*adminv1.FileEntry)
		return protoreflect.ValueOf(must(adminv1.PackEntries([]*adminv1.FileEntry{entry})))
	case name == "csr":
		return protoreflect.ValueOf(requestFor(must(ca.GenerateKey(ca.P256))))
	case name == "limit" && f.Kind() == protoreflect.Uint32Kind:
		return protoreflect.ValueOf(uint32(100))
	case name == "port":
		return protoreflect.ValueOf(uint32(80))
	case name == "page_size":
		return protoreflect.ValueOf(g.Uint32N(3))
	case f.Message() != nil && !f.IsList():
		return protoreflect.ValueOf(g.fill(m.NewField(f).Message()).ProtoReflect())
	case f.Kind() == protoreflect.BoolKind && g.IntN(2) == 0:
		return protoreflect.ValueOf(g.IntN(2) == 0)
	case f.Kind() == protoreflect.StringKind:
		if text := g.text(string(m.Descriptor().Name()), name); text != "" {
			return protoreflect.ValueOf(text)
		}
	}
	return v
}

func (g requests) text(message, field string) string {
	switch {
	case field == "id" && message == "CreateJoinTokenRequest":
		return g.oneOf("", g.from(teamPaths))
	case field == "id" && message == "DeleteJoinTokenRequest":
		return fmt.Sprintf("%012x", g.IntN(4))
	case field == "namespace" && message == "InspectCertificateRequest":
		return g.oneOf("", "team", "team2")
	case field == "id":
		all := rows.Registrations.Find(g.w.state.rows)
		return all[g.IntN(len(all))].Name
	case strings.HasPrefix(message, "List") && g.IntN(2) == 0:
		return ""
	}
	return map[string]string{
		"spiffe_id": local + g.from(teamPaths), "identity": g.oneOf(alice, sam),
		"name": g.from(teamMachines), "machine": g.from(teamMachines), "group": g.oneOf("", g.from(teamGroups)),
		"node":           g.oneOf("@machines/", "@machines/", "@machines/", "") + g.oneOf(g.from(teamMachines), "team-former"),
		"serial":         fmt.Sprintf("%x", g.w.leaves[g.IntN(len(g.w.leaves))].SerialNumber.Bytes()),
		"prune_prefixes": g.oneOf("", g.from(teamPaths)),
		"selectors":      g.oneOf("uid:1", "uid:2"),
		"dns_names":      g.oneOf("", "", g.from(teamDNSNames), g.oneOf(teamDNSNames.out...)),
		"common_name":    g.oneOf("", "", g.from(teamCommonNames), g.oneOf(teamCommonNames.out...)),
		"fields":         g.oneOf("spiffe_id", "machine", "group", "dns_names", "common_name", "selectors"),
	}[field]
}
