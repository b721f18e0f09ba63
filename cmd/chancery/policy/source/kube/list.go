// Package kube lists a cluster's policies and pods once, for `chancery policy`. A cluster without Istio's CRDs has no
// policies, which is not an error.
package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/kube"
)

// Bounds on what is read.
const (
	patience   = 60 * time.Second
	maxAnswer  = 64 << 20
	maxObjects = 200_000
)

// Cluster is what was read, each object as JSON.
type Cluster struct {
	Policies, Pods [][]byte
}

// kinds of policies that are read.
var kinds = []string{"authorizationpolicies", "peerauthentications", "requestauthentications"}

// List reads a cluster with a kubeconfig.
func List(ctx context.Context, kubeconfig string) (*Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	cfg, client, err := kube.Client(kubeconfig)
	if err != nil {
		return nil, err
	}
	host := strings.TrimSuffix(cfg.Host, "/")
	if !strings.Contains(host, "://") {
		host = "https://" + host
	}
	r := reader{client, host, 500}
	return r.cluster(ctx)
}

// reader lists objects from one API server, a page at a time.
type reader struct {
	client *http.Client
	host   string
	page   int
}

func (r *reader) cluster(ctx context.Context) (out *Cluster, err error) {
	out = &Cluster{}
	if out.Pods, err = r.list(ctx, "/api/v1/pods", "Pod", "v1"); err != nil {
		return nil, err
	}
	for _, k := range kinds {
		objects, err := r.list(ctx, "/apis/security.istio.io/v1/"+k, "", "")
		if err != nil {
			return nil, err
		}
		out.Policies = append(out.Policies, objects...)
	}
	return out, nil
}

// list reads all pages of one kind. List items may omit their kind and version, so it fills them in.
func (r *reader) list(ctx context.Context, path, kind, version string) ([][]byte, error) {
	var all [][]byte
	for next := ""; ; {
		var answer struct {
			Metadata struct {
				Continue string `json:"continue"`
			} `json:"metadata"`
			Items []map[string]json.RawMessage `json:"items"`
		}
		found, err := r.get(ctx, fmt.Sprintf("%s?limit=%d&continue=%s", path, r.page, url.QueryEscape(next)), &answer)
		if err != nil || !found {
			return nil, err
		}
		for _, item := range answer.Items {
			if kind != "" {
				item["kind"], item["apiVersion"] = json.RawMessage(`"`+kind+`"`), json.RawMessage(`"`+version+`"`)
			}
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

func (r *reader) get(ctx context.Context, address string, into any) (found bool, err error) {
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
		return false, fmt.Errorf(
			"the API server returned %s for %s; the kubeconfig's user needs permission to list pods and "+
				"security.istio.io policies", resp.Status, path)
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
