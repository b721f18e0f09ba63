package policy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
)

// This file lists a cluster's policies, pods and Services once. A kind whose CRD is not installed has no objects, which
// is not an error.

// Bounds on what is read.
const (
	listTimeout = 60 * time.Second
	maxAnswer   = 64 << 20
	maxObjects  = 200_000
)

// clusterObjects is what was read, each object as JSON.
type clusterObjects struct {
	Policies, Pods [][]byte
	// Services are the Services, ServiceEntries and Namespaces.
	Services [][]byte
	// Notes name the kinds among those that the user may not list.
	Notes []string
	// Kuma has Kuma's objects. KumaNotes name their kinds that the user may not list.
	Kuma      [][]byte
	KumaNotes []string
	// Rules are the DestinationRules, and the restrictions that are not implemented.
	// RuleNotes say so if the user may not list them.
	Rules     [][]byte
	RuleNotes []string
}

var serviceKinds = []policy.APIKind{
	{Kind: "Service", Resource: "services", Versions: []string{"v1"}},
	{Kind: "Namespace", Resource: "namespaces", Versions: []string{"v1"}},
	{Group: "networking.istio.io", Kind: "ServiceEntry", Resource: "serviceentries",
		Versions: []string{"v1", "v1beta1"}},
}

var errForbidden = errors.New("the kubeconfig's user needs permission to list pods and policies")

// listCluster reads a cluster with a kubeconfig.
func listCluster(ctx context.Context, kubeconfig string) (*clusterObjects, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	cfg, client, err := kube.Client(kubeconfig)
	if err != nil {
		return nil, err
	}
	host := strings.TrimSuffix(cfg.Host, "/")
	if !strings.Contains(host, "://") {
		host = "https://" + host
	}
	r := clusterReader{client, host, 500}
	return r.cluster(ctx)
}

// clusterReader lists objects from one API server, a page at a time.
type clusterReader struct {
	client *http.Client
	host   string
	page   int
}

// cluster lists every kind that the commands use. It fails if pods or policies may not be listed. For other kinds, a
// missing permission becomes a note.
func (r *clusterReader) cluster(ctx context.Context) (out *clusterObjects, err error) {
	out = &clusterObjects{}
	out.Pods, err = r.list(ctx, "/api/v1/pods", "Pod", "v1")
	if err != nil {
		return nil, err
	}
	for _, k := range parse.Kinds() {
		objects, err := r.kind(ctx, k)
		if err != nil {
			return nil, err
		}
		// a route is a policy only if its parent is a Server
		out.Policies = append(out.Policies,
			slices.DeleteFunc(objects, func(o []byte) bool { return !parse.KnownJSON(o) })...)
	}
	for _, k := range serviceKinds {
		objects, err := r.kind(ctx, k)
		if errors.Is(err, errForbidden) {
			out.Notes = append(out.Notes, "the kubeconfig's user may not list "+k.Resource+
				": port protocols and the Services of waypoints may be missing")
		} else if err != nil {
			return nil, err
		}
		out.Services = append(out.Services, objects...)
	}
	for _, k := range []*registry.Kind{kuma.ExternalServices, kuma.TrafficPermissions, kuma.MeshTrafficPermissions} {
		objects, err := r.kind(ctx, policy.APIKind{Group: k.Group, Kind: k.Kind, Resource: k.Resource,
			Versions: k.Versions})
		if errors.Is(err, errForbidden) {
			out.KumaNotes = append(out.KumaNotes, "the kubeconfig's user may not list "+k.Resource+"."+k.Group+
				": results for external services are incomplete")
		} else if err != nil {
			return nil, err
		}
		out.Kuma = append(out.Kuma, objects...)
	}
	rule := destinationrule.Kind
	kinds := []policy.APIKind{{Group: rule.Group, Kind: rule.Kind, Resource: rule.Resource, Versions: rule.Versions}}
	for _, k := range unenforced.Kinds {
		if k.Resource != "" {
			kinds = append(kinds,
				policy.APIKind{Group: k.Group, Kind: k.Kind, Resource: k.Resource, Versions: []string{k.Version}})
		}
	}
	for _, k := range kinds {
		objects, err := r.kind(ctx, k)
		if errors.Is(err, errForbidden) {
			out.RuleNotes = append(out.RuleNotes,
				"the kubeconfig's user may not list "+k.Resource+": they were not checked")
		} else if err != nil {
			return nil, err
		}
		out.Rules = append(out.Rules, objects...)
	}
	return out, nil
}

// kind lists a kind in the first version that is served, if any. It asks discovery, which every user may read, because
// a list is forbidden without permission even if the kind does not exist.
func (r *clusterReader) kind(ctx context.Context, k policy.APIKind) ([][]byte, error) {
	for _, version := range k.Versions {
		prefix := "/api/"
		if k.Group != "" {
			prefix = "/apis/"
			version = k.Group + "/" + version
		}
		type resource struct{ Name string }
		var served struct{ Resources []resource }
		if _, err := r.get(ctx, prefix+version, &served); err != nil {
			return nil, err
		}
		if slices.Contains(served.Resources, resource{k.Resource}) {
			return r.list(ctx, prefix+version+"/"+k.Resource, k.Kind, version)
		}
	}
	return nil, nil
}

// list reads all pages of one kind. List items may omit their kind and version, so it fills them in.
func (r *clusterReader) list(ctx context.Context, path, kind, version string) ([][]byte, error) {
	var all [][]byte
	for next := ""; ; {
		var answer struct {
			Metadata struct {
				Continue string `json:"continue"`
			} `json:"metadata"`
			Items []map[string]json.RawMessage `json:"items"`
		}
		found, err := r.get(ctx, fmt.Sprintf("%s?limit=%d&continue=%s", path, r.page, url.QueryEscape(next)), &answer)
		if err != nil {
			return nil, err
		}
		if !found {
			return nil, fmt.Errorf("the API server returned 404 Not Found for %s; check the kubeconfig's server", path)
		}
		for _, item := range answer.Items {
			item["kind"] = json.RawMessage(`"` + kind + `"`)
			item["apiVersion"] = json.RawMessage(`"` + version + `"`)
			text, err := json.Marshal(item)
			if err != nil {
				return nil, err
			}
			all = append(all, text)
		}
		if len(all) > maxObjects {
			return nil, fmt.Errorf("reading %s: the cluster has more than %d", path, maxObjects)
		}
		if next = answer.Metadata.Continue; next == "" {
			return all, nil
		}
	}
}

// get decodes the JSON at a path of the API server. found is false for 404, and a 401 or 403 wraps errForbidden.
func (r *clusterReader) get(ctx context.Context, address string, into any) (found bool, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.host+address, nil)
	if err != nil {
		return false, err
	}
	req.Header.Set("Accept", "application/json")
	resp, err := r.client.Do(req)
	if err != nil {
		return false, fmt.Errorf("calling the API server: %w", err)
	}
	defer resp.Body.Close()
	path := req.URL.Path
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound:
		return false, nil
	case http.StatusForbidden, http.StatusUnauthorized:
		return false, fmt.Errorf("the API server returned %s for %s; %w", resp.Status, path, errForbidden)
	default:
		return false, fmt.Errorf("the API server returned %s for %s", resp.Status, path)
	}
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	if err != nil {
		return false, fmt.Errorf("reading %s from the API server: %w", path, err)
	}
	if len(data) > maxAnswer {
		return false, fmt.Errorf("the API server's response for %s is larger than %d bytes", path, maxAnswer)
	}
	if err := json.Unmarshal(data, into); err != nil {
		return false, fmt.Errorf("the API server's response for %s is malformed: %w", path, err)
	}
	return true, nil
}
