package wds

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/policy"
)

// When policies change, ztunnel checks each open connection against the names that its workload referred to when the
// connection began. So every ambient pod also refers to two policies whose names never change. One repeats the rules of
// its DENY policies, and the other those of its ALLOW policies. Being repetitions, they decide no new connection.

const (
	// stablePrefix starts their names. The name of an object has no underscore.
	stablePrefix = "_open_"
	// maxStableBytes limits each of the two policies, because every group of pods has a copy of the policies that
	// select it.
	maxStableBytes = 16 << 10
)

// stablePolicies returns the two policies with fixed names for a group of pods. complete is false if one of them is
// empty because its rules exceed maxStableBytes.
func stablePolicies(
	namespace, groupID string, all []*istiosecurity.Authorization,
) (stable []*istiosecurity.Authorization, complete bool) {
	sum := sha256.Sum256([]byte(groupID))
	complete = true
	for _, action := range []istiosecurity.Action{istiosecurity.Action_DENY, istiosecurity.Action_ALLOW} {
		// Without rules, a DENY has no effect, but an ALLOW refuses everything. So an unused one is a DENY.
		merged := &istiosecurity.Authorization{
			Namespace: namespace, Scope: istiosecurity.Scope_WORKLOAD_SELECTOR, Action: istiosecurity.Action_DENY,
			Name: stablePrefix + hex.EncodeToString(sum[:8]) + "_" + strings.ToLower(action.String()),
		}
		for _, a := range all {
			if a.Action == action && a.Scope == istiosecurity.Scope_WORKLOAD_SELECTOR && !a.DryRun {
				merged.Action = action
				merged.Groups = append(merged.Groups, a.Groups...)
			}
		}
		if proto.Size(merged) > maxStableBytes {
			merged.Action = istiosecurity.Action_DENY
			merged.Groups = nil
			complete = false
		}
		stable = append(stable, merged)
	}
	return stable, complete
}

// selectorSuffix makes the name of an ALLOW policy depend on its selector. Otherwise the policy would go on admitting
// the open connections of a pod that it no longer selects.
func selectorSuffix(set *policy.Set, a *istiosecurity.Authorization) string {
	if a.Action != istiosecurity.Action_ALLOW || a.Scope != istiosecurity.Scope_WORKLOAD_SELECTOR || a.DryRun {
		return ""
	}
	for _, p := range set.Authorizations {
		if p.Ref.Namespace == a.Namespace && p.Ref.Name == a.Name {
			target, _ := json.Marshal(p.Target) // strings always encode
			sum := sha256.Sum256(target)
			return "_" + hex.EncodeToString(sum[:4])
		}
	}
	return ""
}
