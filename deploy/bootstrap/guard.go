package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/portforward"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dependents"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/trust"
)

// Guard returns an error if a Helm command would remove a feature that is in use, and lists such features.
// It also refuses a release that cannot start. kubeconfig is empty in a pod.
func Guard(
	ctx context.Context, kubeconfig, command string, plan *dependents.Plan, x Extensions, out io.Writer,
) (err error) {
	if !slices.Contains([]string{"upgrade", "rollback", "uninstall"}, command) {
		return fmt.Errorf("unknown Helm command %.40q; use upgrade, rollback or uninstall", command)
	}
	defer func() {
		if command == "rollback" && errors.Is(err, ErrCannotStart) {
			fmt.Fprintln(out, forgetRollback(plan))
		}
	}()
	if err := CheckConfigs(ctx, plan, nil, x); err != nil {
		return err
	}
	k, err := connect(kubestore.Config{Kubeconfig: kubeconfig})
	if err != nil {
		return err
	}
	var upgrade *dependents.Upgrade
	if command == "upgrade" {
		upgrade = askingServers(portforward.Address{Namespace: plan.Namespace, Kubeconfig: kubeconfig}, out)
	}
	impact, err := dependents.Assess(ctx, k.core, plan, upgrade)
	if err != nil {
		return fmt.Errorf("finding the workloads that the %s affects: %w", command, err)
	}
	if command == "rollback" && plan.Target.Server != nil && plan.StateNamespace != "" {
		state := kubestore.Config{Kubeconfig: kubeconfig, InCluster: kubeconfig == "", Namespace: plan.StateNamespace}
		if err := checkFormat(ctx, state, out); err != nil {
			return err
		}
	}
	if len(impact.Removals) == 0 {
		fmt.Fprintf(out, "No feature in use is removed.\n")
		return nil
	}
	fmt.Fprintf(out, "This %s removes:\n", command)
	for _, r := range impact.Removals {
		fmt.Fprintf(out, "  - %s\n", r)
	}
	if command == "upgrade" && plan.Force == impact.Token {
		fmt.Fprintln(out, "The value force accepts this.")
		return nil
	}
	if expired := k.expiredPublishedRoots(ctx, plan.Namespace); expired != nil && command == "uninstall" {
		fmt.Fprintf(out, "None of this works any more, because %v.\n", expired)
		return nil
	}
	fmt.Fprintln(out, remedy(command, plan, impact))
	return fmt.Errorf("the %s is refused, because it removes features in use", command)
}

// askingServers returns an upgrade that asks the running servers as a viewer, and says what it could not check.
func askingServers(servers portforward.Address, out io.Writer) *dependents.Upgrade {
	return &dependents.Upgrade{AskServers: func(ctx context.Context) map[string]bool {
		proxies, err := client.OutdatedProxies(ctx, servers.String())
		if err != nil {
			fmt.Fprintf(out, "Not all proxies' versions were checked: %v\n", err)
		}
		return proxies
	}}
}

// expiredPublishedRoots returns an error only if the roots can be read, and all of them have expired.
func (k *cluster) expiredPublishedRoots(ctx context.Context, namespace string) error {
	published := new(corev1.ConfigMap)
	_, _ = k.get(ctx, "configmaps", namespace, names.RootsMap, published)
	roots, _ := trust.ParseCertificates([]byte(published.Data["roots.pem"]))
	return advice.ExpiredRoots(roots, time.Now())
}

// forgetRollback tells the admin how to delete Helm's record of a refused rollback, which blocks later upgrades.
func forgetRollback(plan *dependents.Plan) string {
	return fmt.Sprintf("Before any other Helm command, delete Helm's record of this rollback with "+
		"`kubectl -n %s delete secret -l owner=helm,name=%s,status=pending-rollback`.", plan.Namespace, plan.Name)
}

// remedy says how to go on after a refusal. Helm records a command before it runs the hooks, and a rollback starts from
// the latest record, although none of its objects were applied. A rollback and an uninstall take no values.
//
// Helm 4 prints the log as one quoted line, so backticks mark the text to copy.
func remedy(command string, plan *dependents.Plan, impact *dependents.Impact) string {
	switch command {
	case "upgrade":
		const keep = "keep the installed values with `--reset-then-reuse-values`, or move the workloads away first"
		var steps []string
		for _, r := range impact.Removals {
			steps = collect.AppendNew(steps, cmp.Or(r.Remedy(), keep))
		}
		return "To avoid this, " + strings.Join(steps, "; also ") + ".\n" +
			"To proceed anyway, add `--set force=" + impact.Token + "`."
	case "rollback":
		return forgetRollback(plan) +
			"\nThen choose another revision, or move the workloads away first. To proceed anyway, add `--no-hooks`."
	default:
		return fmt.Sprintf("Move the workloads away first. To proceed anyway, add `--no-hooks`.\n"+
			"To keep the release, run `helm rollback %s REVISION -n %s` with the revision that is running.",
			plan.Name, plan.Namespace)
	}
}
