package meshsync

import (
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/policy"
)

// Limits on an agent's policy subscriptions and reports.
const (
	maxWorkloads  = 1000
	maxKey        = 320 // bytes of a subscription's key, and of a rejection's resource or consumer
	maxName       = 253
	maxLabels     = 64
	maxLabelKey   = 253 + 1 + 63 // Kubernetes' limit: prefix, slash and name
	maxLabelValue = 63
	maxGateway    = 64 << 10 // bytes of a gateway's JSON

	maxRejections = 5    // per workload
	maxWhy        = 1000 // bytes of a rejection's message
)

// CheckWorkloads validates an agent's policy subscriptions and reports.
func CheckWorkloads(workloads []*chanceryv1.PolicyWorkload) error {
	if n := len(workloads); n > maxWorkloads {
		return status.Errorf(codes.InvalidArgument, "policies requested for %d workloads; the limit is %d",
			n, maxWorkloads)
	}
	keys := make(map[string]bool, len(workloads))
	for _, w := range workloads {
		if n := len(w.GetKey()); n == 0 || n > maxKey || keys[w.GetKey()] {
			return status.Errorf(codes.InvalidArgument,
				"invalid workload key %.80q (%d bytes); it must be 1 to %d bytes long and unique in the request",
				w.GetKey(), n, maxKey)
		}
		keys[w.GetKey()] = true
		if err := checkWorkload(w); err != nil {
			return err
		}
	}
	return nil
}

// checkWorkload validates the description of one workload and the agent's report on it.
func checkWorkload(w *chanceryv1.PolicyWorkload) error {
	wrong := func(format string, args ...any) error {
		return status.Errorf(codes.InvalidArgument, "workload %.80q: "+format, append([]any{w.GetKey()}, args...)...)
	}
	if !isName(w.GetNamespace()) {
		return wrong("invalid namespace %.80q; expected 1 to %d printable characters without /",
			w.GetNamespace(), maxName)
	}
	for _, word := range []struct{ field, value string }{{"service account", w.GetServiceAccount()},
		{"name", w.GetName()}} {
		if word.value != "" && !isName(word.value) {
			return wrong("invalid %s %.80q; expected at most %d printable characters without /",
				word.field, word.value, maxName)
		}
	}
	if n := len(w.GetLabels()); n > maxLabels {
		return wrong("%d labels; the limit is %d", n, maxLabels)
	}
	for key, value := range w.GetLabels() {
		if key == "" || len(key) > maxLabelKey || len(value) > maxLabelValue {
			return wrong("label %.80q has a key of %d bytes and a value of %d bytes; expected 1 to %d and at most %d",
				key, len(key), len(value), maxLabelKey, maxLabelValue)
		}
	}
	if n := len(w.GetRejections()); n > maxRejections {
		return wrong("%d rejections; the limit is %d", n, maxRejections)
	}
	for _, r := range w.GetRejections() {
		if len(r.GetResource()) > maxKey || len(r.GetConsumer()) > maxKey || len(r.GetWhy()) > maxWhy {
			return wrong(
				"rejection is too large: resource %d bytes, consumer %d, message %d; the limits are %d, %d and %d",
				len(r.GetResource()), len(r.GetConsumer()), len(r.GetWhy()), maxKey, maxKey, maxWhy)
		}
	}
	if err := checkVersions(w.GetNewer()); err != nil {
		return wrong("%v", err)
	}
	if _, err := parseWorkload(w); err != nil {
		return wrong("%v", err)
	}
	return nil
}

// isName reports whether s has 1 to maxName printable ASCII characters, without a space or a slash.
func isName(s string) bool {
	invalid := func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '/' }
	return s != "" && len(s) <= maxName && !strings.ContainsFunc(s, invalid)
}

// parseWorkload converts a requested workload to the policy model.
func parseWorkload(w *chanceryv1.PolicyWorkload) (policy.Workload, error) {
	out := policy.Workload{
		Namespace: w.GetNamespace(), ServiceAccount: w.GetServiceAccount(), Name: w.GetName(), Labels: w.GetLabels(),
	}
	if w.GetGateway() == "" {
		return out, nil
	}
	if n := len(w.GetGateway()); n > maxGateway {
		return out, fmt.Errorf("gateway is %d bytes long; the limit is %d", n, maxGateway)
	}
	out.Gateway = new(policy.Gateway)
	if err := strictjson.Unmarshal([]byte(w.GetGateway()), out.Gateway); err != nil {
		return out, fmt.Errorf("invalid gateway: %w", err)
	}
	if out.Gateway.Name == "" {
		return out, errors.New("the gateway has no name")
	}
	return out, nil
}
