package console

import (
	"cmp"
	"regexp"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/stages"
)

// gateAdvice returns the next step for each gate that waits. group is the command that controls the rotation.
func gateAdvice(group string) map[string]string {
	return map[string]string{
		stages.GateSuccessor: "Check the new key with `chancery doctor`. Under an external root, run " +
			"`chancery authority csr`, have the request signed, and run `chancery authority import CHAIN.pem`.",
		stages.GateReplicas: "Start the replica that is down. If it is lost for good, run " +
			"`chancery replica forget NAME`.",
		stages.GateConsumers: "Find out what holds a pod back with `chancery why NAMESPACE/POD`, or list all " +
			"consumers with `" + group + " status`.",
		stages.GateRestarts: "Restart the named pods, for example with " +
			"`kubectl rollout restart deployment -n NAMESPACE`.",
		stages.GateReaders: "This gate passes by itself. Meanwhile, update your " +
			"copies of the roots from `chancery trust export --format pem`.",
		stages.GateStragglers: "Start the lost replica with its disk, or let its certificates expire. " +
			"`chancery replica list` names it.",
		stages.GateWait: "This gate passes by itself. Check that all replicas reach the store with " +
			"`chancery status`.",
		stages.GateVerifiers: "Upgrade the named consumers, and check again with `" + group + " status`.",
		stages.GateShare:     "Move the remaining identities with `" + group + " issue --share 100`.",
		stages.GateFiles:     "Remove the old root from the issuer files, and check them with `chancery doctor`.",
		stages.GateIssuers: "Find the cluster with `chancery downstream list`, and run " +
			"`chancery rotate status` there.",
		stages.GateParent: "Run `chancery rotate status` at the parent CA.",
		stages.GateSiblings: "Run `chancery rotate status` at the named CAs, and start a rotation where there " +
			"is none.",
		stages.GateSPIRE: "Give SPIRE the new root with `chancery spire share --spire-socket PATH`.",
	}
}

// plainName matches the names that are safe to paste into a shell.
var plainName = regexp.MustCompile(`^[a-z0-9][a-z0-9./-]*$`)

// Advice returns what an admin can do about a gate. Commands are in backquotes.
func (r *rotation) Advice(g *chanceryv1.Gate) (all []string) {
	if g.Passed || g.Overridden {
		return nil
	}
	advice := cmp.Or(gateAdvice(r.Group())[g.Name], "See what this gate waits for with `"+r.Group()+" status`.")
	if g.Name == stages.GateConsumers && len(r.Laggards) > 0 {
		if l := r.Laggards[0].Row; plainName.MatchString(l.Pod) {
			advice = "Find out what holds the first pod back with `chancery why " + l.Pod + "`."
		} else if plainName.MatchString(l.Machine) {
			advice = "Check the first machine with `chancery why " + l.Machine + "`. If it is gone for good, run " +
				"`chancery machine evict " + l.Machine + "`."
		}
	}
	all = []string{advice}
	if stages.Risk(document.Phase(r.Phase), g.Name) != "" {
		all = append(all, "To see what would break if you did not wait, run `"+r.Group()+" override "+
			g.Name+" --dry-run`.")
	}
	return all
}

// Group returns the command whose subcommands control the rotation.
func (r *rotation) Group() string {
	if r.ToDomain != "" {
		return "chancery trust migrate"
	}
	return "chancery rotate"
}
