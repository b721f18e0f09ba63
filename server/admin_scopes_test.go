package server

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/server/adminapi/scope"
)

// rpc is a method of a registered service.
type rpc struct {
	name    string
	in, out protoreflect.MessageType
}

func (w *twoTeams) rpcs() (all []rpc) {
	for service, info := range access.NewServer(w.adminAPI).GetServiceInfo() {
		d := must(protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service)))
		for _, m := range info.Methods {
			method := d.(protoreflect.ServiceDescriptor).Methods().ByName(protoreflect.Name(m.Name))
			all = append(all, rpc{
				"/" + service + "/" + m.Name,
				must(protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())),
				must(protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())),
			})
		}
	}
	slices.SortFunc(all, func(a, b rpc) int { return strings.Compare(a.name, b.name) })
	return all
}

// call returns the first response of a unary or streaming RPC.
func (r rpc) call(ctx context.Context, conn *grpc.ClientConn, request proto.Message) (proto.Message, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream := must(conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, r.name))
	response := r.out.New().Interface()
	_ = stream.SendMsg(request) // RecvMsg returns the status
	return response, stream.RecvMsg(response)
}

// A scoped admin sends random requests to every RPC. After each, nothing outside its scope has changed or was shown.
func TestD14ScopedAdminStaysInItsScope(t *testing.T) {
	t.Parallel()
	const seed, rounds = 1, 12
	w := startTeams(t)
	conn := w.dial(w.valid(sam))
	g := requests{rand.New(rand.NewPCG(seed, 0)), w}
	all := w.rpcs()
	w.await("the server has made its own changes", func() bool {
		return w.state.authority.Document().Of(w.state.settings.Storage.domain).PublicBundleKey() != nil
	})
	succeeded := map[string]int{}
	rest := w.rest()
	for range rounds {
		w.populate()
		g.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		for _, r := range all {
			if r.name == adminv1.Relay_Call_FullMethodName { // see TestRelayKeepsTheCallersScope
				continue
			}
			if !w.access.scopes.Covers(r.name) {
				if _, err := r.call(t.Context(), conn, g.fill(r.in.New())); status.Code(err) != codes.PermissionDenied {
					t.Fatalf("%s has no rule, and returned %v", r.name, err)
				}
				continue
			}
			for range 1 + 3*r.in.Descriptor().Fields().Len() {
				request := g.fill(r.in.New())
				entries := w.entries()
				revoked := w.revocations()
				response, err := r.call(t.Context(), conn, request)
				problems := slices.Concat(w.escapes(entries), w.blocks(revoked), leaks(request, response, err),
					mintedForOthers(response))
				if len(problems) > 0 || status.Code(err) == codes.Internal {
					t.Fatalf("%s {%v} returned {%v}, %v: %q", r.name, request, response, err, problems)
				} else if err == nil {
					succeeded[r.name]++
				}
			}
		}
		if now := w.rest(); now != rest {
			t.Fatalf("the document\n%s\nbecame\n%s", rest, now)
		}
		w.wantCaller(conn, sam+" scoped")
	}
	for _, r := range all {
		if w.access.scopes.Covers(r.name) && succeeded[r.name] == 0 {
			t.Errorf("no call of %s succeeded, so the test shows nothing about it", r.name)
		}
	}
	t.Logf("%d RPCs; successful calls: %v", len(all), succeeded)
	if got := w.audited(func(r audit.Record) bool { return r.Event == audit.Intent && r.Profile == "admin" }); got != nil {
		t.Errorf("admin certificates were issued: %+v", got)
	}
	if w.audited(func(r audit.Record) bool { return r.Reason == access.ReasonScope && r.Actor == sam }) == nil {
		t.Error("no refusal was recorded")
	}
}

// mintedForOthers describes a minted SVID that the scope could not have registered, or that is a machine's.
func mintedForOthers(response proto.Message) []string {
	minted, _ := response.(*adminv1.MintedSVID)
	if len(minted.GetChain()) == 0 {
		return nil
	}
	leaf := must(x509.ParseCertificate(minted.Chain[0]))
	r := &document.Registration{Path: leaf.URIs[0].Path, Group: "team", DNSNames: leaf.DNSNames}
	if name := leaf.Subject.CommonName; !strings.HasPrefix(name, "spiffe:team") {
		r.CommonName = name
	}
	if teamEntry("", r) && r.Path != "/team/stray" {
		return nil
	}
	return []string{fmt.Sprintf("it has minted %+v", r)}
}

// rest returns what no scoped admin may change in the document.
func (w *twoTeams) rest() string {
	doc := w.state.authority.Document().Clone()
	state := doc.Of(w.state.settings.Storage.domain)
	state.Revocations = nil
	state.CRL = nil
	state.CRLNumber = 0
	for i := range state.Authorities {
		state.Authorities[i].CRL = nil
	}
	return string(must(json.Marshal([]any{doc.Format, doc.Domains, doc.Federated, len(doc.Live())})))
}

func (w *twoTeams) revocations() []document.Revocation {
	return w.state.authority.Document().Clone().Revocations(w.state.settings.Storage.domain)
}

// shared reports whether a machine with this name and group gets, or takes the place of, an identity of others.
func shared(entries map[[2]string]any, name, group string) bool {
	for key, entry := range entries {
		var applies bool
		switch e := entry.(type) {
		case *document.Registration:
			applies = (name != "" && e.Machine == name) || (group != "" && e.Group == group)
		case *document.JoinToken:
			applies = e.Name == name
		case *document.Machine:
			applies = key[1] == name || (name == "" && e.Group == group)
		}
		if applies && !teamEntry(key[1], entry) {
			return true
		}
	}
	return false
}

// escapes describes the changes of entries that concern others.
func (w *twoTeams) escapes(before map[[2]string]any) (problems []string) {
	after := w.entries()
	keys := maps.Clone(before)
	maps.Copy(keys, after)
	for key := range keys {
		was := before[key]
		is := after[key]
		if reflect.DeepEqual(was, is) {
			continue
		}
		escaped := (was != nil && !teamEntry(key[1], was)) || (is != nil && !teamEntry(key[1], is))
		switch e := is.(type) {
		case *document.JoinToken:
			escaped = escaped || shared(before, e.Name, e.Group)
		case *document.Registration:
			escaped = escaped || shared(before, e.Machine, e.Group)
		}
		if m, ok := was.(*document.Machine); ok {
			escaped = escaped || shared(before, key[1], m.Group)
		}
		if escaped {
			problems = append(problems, fmt.Sprintf("%s changed from %+v to %+v", key, was, is))
		}
	}
	return problems
}

// blocks describes the new and the lifted revocations that concern others.
func (w *twoTeams) blocks(before []document.Revocation) (problems []string) {
	entries := w.entries()
	for i, r := range w.revocations() {
		if i < len(before) && (r.Restored == nil) == (before[i].Restored == nil) {
			continue
		}
		path := document.IdentityPath(r.SPIFFEID)
		own := teamPath(path) || (teamMachines.has(r.Node) && r.Node != "team-former" && !shared(entries, r.Node, ""))
		// The team may not create this ID, which policies take for namespace ci. It is still under the team's own path.
		own = own || path == "/team/ns/ci/sa/deploy"
		for _, leaf := range w.leaves {
			own = own || (r.Serial == fmt.Sprintf("%x", leaf.SerialNumber.Bytes()) && teamPath(leaf.URIs[0].Path))
		}
		for _, m := range rows.Machines.Find(w.state.rows) {
			if stopped := m.Value.Path == path || m.Name == r.Node; stopped && shared(entries, m.Name, m.Value.Group) {
				own = false
			}
		}
		if !own {
			problems = append(problems, fmt.Sprintf("the revocation %+v changed", r))
		}
	}
	return problems
}

// leaks returns the values of others that an answer has, although its request did not.
func leaks(request, response proto.Message, err error) (found []string) {
	asked := fmt.Sprint(request)
	answer := fmt.Sprint(response, err)
	if q, ok := request.(*adminv1.ApplyRegistrationsRequest); ok {
		for e := range adminv1.UnpackEntries(q.GetEntries()) {
			asked += e.String()
		}
	}
	for _, word := range []string{"secret", "team2", "alice", "unix:"} {
		if strings.Contains(answer, word) && !strings.Contains(asked, word) {
			found = append(found, "the answer has "+word)
		}
	}
	return found
}

func TestScopedAdminCannotTellHiddenFromMissing(t *testing.T) {
	t.Parallel()
	w := startTeams(t)
	conn := w.dial(w.valid(sam))
	ctx := t.Context()
	machines := adminv1.NewMachinesClient(conn)
	registrations := adminv1.NewRegistrationsClient(conn)
	token := [2]string{"000000000000", "0000000000ff"}
	registration := [2]string{fmt.Sprintf("%020x", 0), "ff"}
	for values, calls := range map[[2]string][]func(string) (any, error){
		registration: {func(id string) (any, error) {
			return registrations.DeleteRegistration(ctx, &adminv1.DeleteRegistrationRequest{Id: id})
		}, func(id string) (any, error) {
			return registrations.UpdateRegistration(ctx, &adminv1.UpdateRegistrationRequest{Id: id})
		}},
		token: {func(id string) (any, error) {
			return machines.DeleteJoinToken(ctx, &adminv1.DeleteJoinTokenRequest{Id: id})
		}},
		{"team2-1", "team2-9"}: {func(name string) (any, error) {
			return machines.EvictMachine(ctx, &adminv1.EvictMachineRequest{Name: name})
		}, func(name string) (any, error) {
			return machines.CreateJoinToken(ctx, &adminv1.CreateJoinTokenRequest{Name: name, Ttl: anHour})
		}, func(name string) (any, error) {
			return registrations.ListRegistrations(ctx, &adminv1.ListRegistrationsRequest{Machine: name})
		}},
		{"team2-gone", "team2-9"}: {func(name string) (any, error) {
			return machines.AllowMachine(ctx, &adminv1.AllowMachineRequest{Name: name})
		}},
		{local + "/team2", local + "/team3"}: {func(id string) (any, error) {
			return chanceryv1.NewAdminClient(conn).Restore(ctx, &chanceryv1.RestoreRequest{SpiffeId: id})
		}},
		{fmt.Sprintf("%x", w.leaves[3].SerialNumber.Bytes()), "abcd"}: {func(serial string) (any, error) {
			return chanceryv1.NewAdminClient(conn).Revoke(ctx,
				&chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{Serial: serial}})
		}},
	} {
		for _, call := range calls {
			hidden := fmt.Sprint(call(values[0]))
			missing := fmt.Sprint(call(values[1]))
			if strings.ReplaceAll(hidden, values[0], values[1]) != missing {
				t.Errorf("a hidden entry gives %q, and a missing one %q", hidden, missing)
			}
		}
	}
	applied := must(registrations.ApplyRegistrations(ctx,
		&adminv1.ApplyRegistrationsRequest{Entries: must(adminv1.PackEntries(nil))}))
	page := must(registrations.ListRegistrations(ctx, &adminv1.ListRegistrationsRequest{PageSize: 1}))
	if applied.GetUnlisted() != 1 || len(page.GetRegistrations()) != 1 || page.GetNextPageToken() != "" {
		t.Errorf("the scope has one registration, but apply returns {%v}, and list {%v}", applied, page)
	}
}

func TestViewerWithAScopeReadsAllAndChangesItsOwn(t *testing.T) {
	t.Parallel()
	s := startRemote(t, strings.Replace(teamScopes, sam, victor, 1))
	conn := s.dial(s.valid(victor))
	ctx := t.Context()
	s.wantCaller(conn, victor+" viewer")
	own := adminv1.NewMachinesClient(conn)
	other := &adminv1.CreateJoinTokenRequest{Name: "team2-1", Ttl: anHour}
	if _, err := own.CreateJoinToken(ctx, other); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a token for another team's machine: %v", err)
	}
	must(adminv1.NewMachinesClient(s.socket()).CreateJoinToken(ctx, other))
	must(own.CreateJoinToken(ctx, &adminv1.CreateJoinTokenRequest{Name: "team-1", Ttl: anHour}))
	if list := must(own.ListJoinTokens(ctx, new(adminv1.ListJoinTokensRequest))); len(list.GetTokens()) != 2 {
		t.Errorf("the viewer sees %v", list)
	}
}

func TestOneScopeCannotUseUpTheRevocations(t *testing.T) {
	t.Parallel()
	s := startRemote(t, teamScopes)
	must(0, s.state.authority.Replica.Change(t.Context(), func(next *document.Document) error {
		for i := range 500 {
			id := document.Predicate{SPIFFEID: fmt.Sprint(local, "/team/", i)}
			must(next.Revoke(s.state.settings.Storage.domain, document.Revocation{Predicate: id, Time: time.Now()}, time.Now()))
		}
		return nil
	}))
	revoke := func(admin, path string) error {
		_, err := chanceryv1.NewAdminClient(s.dial(s.valid(admin))).Revoke(t.Context(),
			&chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: local + path}})
		return err
	}
	if err := revoke(sam, "/team/web"); !strings.Contains(fmt.Sprint(err), "has 500 revocations") {
		t.Errorf("beyond the limit: %v", err)
	}
	must(0, revoke(local+"/admin/tom", "/team2/web"))
}

func TestScopesExcludePrivilegedIdentities(t *testing.T) {
	var s Settings
	must(0, json.Unmarshal([]byte(`{"admins": [" spiffe://a/admins/x"], "viewers": ["spiffe://b/viewers/x"],
		"issuers": [{"identity": "spiffe://a/ns/ca/sa/x"}], "clusters": [{"nodeAgents": ["agents/x"]}]}`), &s.Config))
	for path, key := range map[string]string{
		"/admins": "admins", "/viewers": "viewers", "/ns/ca": "issuers", "/ns/agents": "nodeAgents",
	} {
		s.Scopes = []scope.Config{{Name: "team", IDPaths: []string{path}}}
		if _, err := parseAdmins(&s.Config, nil); !strings.Contains(fmt.Sprint(err), "listed in "+key) {
			t.Errorf("a scope with %s: %v", path, err)
		}
	}
}

func TestStoredAmbiguousIDsAreAFinding(t *testing.T) {
	t.Parallel()
	w := startRemote(t, teamScopes+"- {name: east, idPaths: [/east/ns/shop]}\n")
	put := func(change func(*rows.Tx)) string {
		must(0, w.state.rows.Change(t.Context(), func(tx *rows.Tx) error { change(tx); return nil }))
		for _, p := range must(w.report.Status("test")).GetProblems() {
			if p.GetId() == "identity.ambiguous" {
				return p.GetText()
			}
		}
		return ""
	}
	register := func(tx *rows.Tx, id, path string) {
		rows.Registrations.Put(tx, id, &document.Registration{
			Path: path, Group: "team", Selectors: []string{"uid:5"}, Created: time.Now(),
		})
	}
	if got := put(func(tx *rows.Tx) {
		register(tx, "plain", "/ns/pay/sa/api")
		register(tx, "allowed", "/east/ns/shop/sa/web")
	}); got != "" {
		t.Errorf("without an ambiguous ID: %s", got)
	}
	got := put(func(tx *rows.Tx) {
		register(tx, "r", "/team/ns/pay/sa/api")
		rows.Machines.Put(tx, "m", &document.Machine{Path: "/ns/shop/sa/web/sa/db"})
		rows.JoinTokens.Put(tx, "j", &document.JoinToken{
			Name: "vm", Path: "/east/ns/shop/ns/bank/vm", Expires: time.Now().Add(time.Hour),
		})
	})
	for _, want := range []string{
		"/team/ns/pay/sa/api of registration r passes as the service account pay/api",
		"machine m passes as the service account shop/db", "join token j passes as the namespace bank",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the finding lacks %q: %s", want, got)
		}
	}
}
