package ads_test

import (
	"fmt"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestOnlyOutdatedProxiesAreRefused(t *testing.T) {
	built := func(major, minor uint32) func(ads.Proxy) *corev3.Node {
		return func(p ads.Proxy) *corev3.Node { return envoyNode(p, major, minor) }
	}
	named := func(version string) func(ads.Proxy) *corev3.Node {
		return func(p ads.Proxy) *corev3.Node {
			node := pkitest.Must(p.Node())
			node.UserAgentVersionType = &corev3.Node_UserAgentVersion{UserAgentVersion: version}
			return node
		}
	}
	development := func(p ads.Proxy) *corev3.Node {
		node := envoyNode(p, 1, 40)
		node.GetUserAgentBuildVersion().Metadata = pkitest.Must(structpb.NewStruct(map[string]any{"build.label": "dev"}))
		return node
	}
	oldBootstrap := func(p ads.Proxy) *corev3.Node {
		node := envoyNode(p, 1, 40)
		fields := node.Metadata.Fields
		without := strings.Replace(fields["chancery"].GetStringValue(), "onDemand", "x", 1)
		fields["chancery"] = structpb.NewStringValue(without)
		return node
	}
	const remedy = " is too old; restart the proxy with Envoy 1.40 or later"
	for name, c := range map[string]struct {
		node    func(ads.Proxy) *corev3.Node
		refusal string
	}{
		"1.36": {built(1, 36), "Envoy 1.36" + remedy}, "1.39": {built(1, 39), "Envoy 1.39" + remedy},
		"1.37 as text":     {named("1.37.11"), "Envoy 1.37" + remedy},
		"an old bootstrap": {oldBootstrap, "its bootstrap is too old; write it again with `chancery proxy bootstrap`"},

		"1.40": {node: built(1, 40)}, "1.41": {node: built(1, 41)}, "1.100": {node: built(1, 100)},
		"2.0": {node: built(2, 0)}, "1.40.0-dev": {node: development}, "1.41 as text": {node: named("1.41.0-dev")},
		"an empty version": {node: built(0, 0)}, "a commit": {node: named("4f2a9c1")},
		"no version": {node: func(p ads.Proxy) *corev3.Node { return pkitest.Must(p.Node()) }},
	} {
		for _, form := range []string{"sidecar", "explicit", "gateway", "waypoint"} {
			t.Run(name+" "+form, func(t *testing.T) {
				f := proxyForms()[form]
				a := f.start(t)
				sent, err := a.resourcesFor(c.node(f.proxy), nil)
				if c.refusal == "" {
					if err != nil || len(sent) == 0 || len(a.Refusals()) > 0 {
						t.Errorf("the proxy gets %d resources and %v; the agent reports %q", len(sent), err, a.Refusals())
					}
					return
				}
				if len(sent) > 0 || status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), c.refusal) {
					t.Errorf("the proxy gets %d resources and %v", len(sent), err)
				}
				want := "the proxy of shop/web is refused: " + c.refusal
				lines := a.Refusals()
				if page := fmt.Sprint(a.Server); len(lines) != 1 || !strings.HasPrefix(lines[0], want) ||
					!strings.Contains(page, want) {
					t.Errorf("the agent reports %q, and its page is %q", lines, page)
				}
			})
		}
	}
}
