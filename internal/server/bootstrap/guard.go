package bootstrap

import (
	"context"
	"fmt"
	"io"

	statestore "github.com/chancery-project/chancery/ca/store/kube"
	"github.com/chancery-project/chancery/internal/kube/dependents"
)

// remedies says how to go on after a refusal, for each Helm command. A rollback and an uninstall take no values.
var remedies = map[string]string{
	"upgrade":   "keep the installed values (Helm's --reset-then-reuse-values), or move the workloads away first",
	"rollback":  "choose another revision, or move the workloads away first",
	"uninstall": "move the workloads away first",
}

// Guard returns an error if a Helm command would remove a feature that is in use, and lists such features.
// kubeconfig is empty in a pod.
func Guard(ctx context.Context, kubeconfig, command string, plan *dependents.Plan, out io.Writer) error {
	remedy, ok := remedies[command]
	if !ok {
		return fmt.Errorf("unknown Helm command %.40q; use upgrade, rollback or uninstall", command)
	}
	k, err := connect(statestore.Config{Kubeconfig: kubeconfig})
	if err != nil {
		return err
	}
	impact, err := dependents.Assess(ctx, k.core, plan)
	if err != nil {
		return fmt.Errorf("finding the pods that the %s affects: %w", command, err)
	}
	if len(impact.Removals) == 0 {
		fmt.Fprintf(out, "No feature in use is removed.\n")
		return nil
	}
	fmt.Fprintf(out, "This %s removes:\n", command)
	for _, r := range impact.Removals {
		fmt.Fprintf(out, "  - %s\n", r)
	}
	// Helm records the command before it runs the hooks, and refuses upgrades while that record is the latest.
	force := "add --no-hooks. Otherwise, run `helm rollback` to the revision that is running before the next upgrade"
	if command == "upgrade" {
		if force = "add --set force=" + impact.Token; plan.Force == impact.Token {
			fmt.Fprintln(out, "The value force accepts this.")
			return nil
		}
	}
	return fmt.Errorf("the %s is refused, because it removes features in use; %s. To proceed anyway, %s",
		command, remedy, force)
}
