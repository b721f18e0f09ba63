package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/server/adminapi/scope"
)

// testExtension has the key `layer`. With it, the extension adds something at each step.
type testExtension struct{}

func (testExtension) NewConfig() ExtensionConfig { return new(layerConfig) }

type layerConfig struct {
	Layer *struct {
		Files []string `json:"files,omitempty"`
		Mode  string   `json:"mode,omitempty"`
	} `json:"layer,omitempty"`

	running, stopping atomic.Bool
}

func (c *layerConfig) Paths() (paths []*string) {
	for i := 0; c.Layer != nil && i < len(c.Layer.Files); i++ {
		paths = append(paths, &c.Layer.Files[i])
	}
	return paths
}

func (c *layerConfig) Parse(_ ParseEnv, n *Needs) (ExtensionSettings, error) {
	for _, path := range c.Paths() {
		n.Read = append(n.Read, config.File{Field: "layer.files", Path: *path})
	}
	if c.Layer != nil && c.Layer.Mode == "invalid" {
		return nil, errors.New("layer.mode is invalid")
	}
	return c, nil
}

func (*layerConfig) Check(*config.Check)         {}
func (*layerConfig) InvalidFiles() []InvalidFile { return nil }

func (c *layerConfig) Open(_ OpenEnv, h *Hooks) error {
	finds := func(subject string) health.Check {
		return func() []health.Finding { return health.Warn("policy.ignored", subject, "have no effect", "a case") }
	}
	h.AddChecks(AfterBlankKeys, finds("second"))
	h.AddChecks(AfterPublishing, finds("first"))
	h.Serve = append(h.Serve, func(_ ServeEnv, s *Services) error {
		s.Admin[&adminv1.Traffic_ServiceDesc] = adminv1.UnimplementedTrafficServer{}
		s.ScopeRules[adminv1.Traffic_DescribeCall_FullMethodName] = func(
			_ context.Context, team scope.Team, _ any, _ grpc.UnaryHandler,
		) (any, error) {
			return &adminv1.DescribeCallResponse{Facts: fmt.Append(nil, team.Paths())}, nil
		}
		s.Components = append(s.Components, func(ctx context.Context) error {
			c.running.Store(true)
			<-ctx.Done()
			if !c.stopping.Load() {
				return errors.New("a component was canceled before the frontends")
			}
			return nil
		})
		s.Frontends = append(s.Frontends, func(ctx context.Context) error {
			<-ctx.Done()
			c.stopping.Store(true)
			return nil
		})
		return nil
	})
	return nil
}

func TestKeysOfExtensions(t *testing.T) {
	const base = "trustDomain: td\nstate: {sqlite: s/db, sealingKey: k/key}\nauditLog: audit\n"
	with := []Extension{testExtension{}}
	for _, c := range []struct {
		more       string
		extensions []Extension
		want       string
	}{
		{"layer: {files: [a]}", with, "<nil>"},
		{"layer: {}", nil, `unknown field "layer"`},
		{"policy: {}", nil, `unknown field "policy"`},
		{"zzzzzzzz: 1", with, "rotation, naming, layer, jwt"},
		{"layer: {mod: a}", with, `unknown field "layer.mod"; did you mean "mode"?`},
		{"layer:", with, "layer has no value"},
		{"layer: {mode: invalid}", with, "config /etc/server.yaml: layer.mode is invalid"},
		{"layer: {files: [audit]}", with, "auditLog, which is written, and layer.files are both /etc/audit"},
	} {
		_, err := parseConfig([]byte(base+c.more), "/etc/server.yaml", c.extensions)
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", c.more, err, c.want)
		}
	}
}

func TestAnExtensionServesAndReports(t *testing.T) {
	t.Parallel()
	s := startRemote(t, teamScopes, testExtension{})
	s.await("the component runs", s.state.settings.Extensions[0].(*layerConfig).running.Load)
	call := must(adminv1.NewTrafficClient(s.dial(s.valid(sam))).DescribeCall(t.Context(), nil))
	if got := string(call.GetFacts()); got != "[/team /ns/team]" {
		t.Errorf("the rule has the paths %s", got)
	}
	var subjects []string
	for _, f := range must(s.examiner.healthState()).Reported {
		if f.ID == "policy.ignored" {
			subjects = append(subjects, f.Subject)
		}
	}
	if !slices.Equal(subjects, []string{"first", "second"}) {
		t.Errorf("the findings are about %q", subjects)
	}
}

func TestWhatIsNotConfiguredRefusesItsRPCs(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "")
	admin := chanceryv1.NewAdminClient(s.socket())
	_, naming := admin.ShowNaming(t.Context(), new(chanceryv1.ShowNamingRequest))
	_, list := admin.ListPolicies(t.Context(), new(chanceryv1.ListPoliciesRequest))
	_, export := admin.ExportPolicies(t.Context(), new(chanceryv1.ExportPoliciesRequest))
	for _, err := range []error{naming, list, export} {
		if !strings.Contains(fmt.Sprint(err), "code = FailedPrecondition") || !strings.Contains(err.Error(), "not enabled") {
			t.Errorf("got %v", err)
		}
	}
	state := must(s.examiner.healthState())
	if state.Policies != nil || state.Kubernetes.Naming != "" || state.Kubernetes.Unread {
		t.Errorf("the status has %+v and %+v", state.Policies, state.Kubernetes)
	}
}
