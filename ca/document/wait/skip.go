package wait

import (
	"fmt"
	"regexp"
	"strings"
)

// Skip names consumers that a rotation does not wait for: "exited", "node NAME", "machine NAME", "consumer ID",
// "id PATH", "certificate NAMESPACE/NAME" or, for all Certificates of a namespace, "certificate NAMESPACE".
//
// It is stored as an override of the gate "skip " followed by that text. A server that does not know a kind of skip
// keeps the override and ignores it, so it only waits longer.
type Skip string

// Exited skips the programs that have exited, including those that exit later.
const Exited Skip = "exited"

// AbsentConsumers skips the consumers that are disconnected or have exited, and the clusters that are silent. A
// rotation for a compromised key makes this skip by itself. It is not Valid, so no admin can.
const AbsentConsumers Skip = "absent"

// SkipRisk is what skipped consumers may suffer.
const SkipRisk = "may reject its peers, and be rejected by them, until it has the new roots and a new SVID"

const gatePrefix, identityPrefix, certificatePrefix = "skip ", "id ", "certificate "

const maxSkipLength = 410

// validSkip admits only text that is safe to paste into a shell, such as "node east/worker-1", "consumer
// 00000000deadbeef" or "id /ns/shop/sa/cart".
var validSkip = regexp.MustCompile(`^(exited|(node|machine) \w[\w./:@-]*|consumer [0-9a-f]{16}|id (/[\w.-]+)+|` +
	`certificate [a-z0-9][a-z0-9-]*(/[a-z0-9][a-z0-9.-]*)?)$`)

// maxWorkload is the length at which agents cut the name of a workload.
const maxWorkload = 200

// Identity skips the disconnected consumers of the identity with a path, including those that disconnect later.
func Identity(path string) Skip { return Skip(identityPrefix + path) }

// IdentityOf returns the skip for the identity of a workload, which agents name as "PROGRAM as PATH". It returns "" if
// the name has no path, or may have been cut.
func IdentityOf(workload string) Skip {
	const separator = " as "
	at := strings.LastIndex(workload, separator+"/")
	if at < 0 || len(workload) >= maxWorkload {
		return ""
	}
	return Identity(workload[at+len(separator):])
}

// Consumer skips a client, an agent with all that it serves, or one consumer of an agent.
func Consumer(id uint64) Skip { return Skip(fmt.Sprintf("consumer %016x", id)) }

// Certificate skips the Secret of a cert-manager Certificate, given as NAMESPACE/NAME, or those of a whole NAMESPACE.
func Certificate(name string) Skip { return Skip(certificatePrefix + name) }

// Covering returns every skip that would cover a whole agent or client. node has the form CLUSTER/NAME, and can be
// skipped with or without the cluster. node and machine may be empty.
func Covering(consumer uint64, node, machine string) []Skip {
	name := node[strings.LastIndex(node, "/")+1:]
	return []Skip{Consumer(consumer), Skip("node " + node), Skip("node " + name), Skip("machine " + machine)}
}

// Valid reports whether s is well-formed.
func (s Skip) Valid() bool { return len(s) <= maxSkipLength && validSkip.MatchString(string(s)) }

// Gate returns the name under which s is stored.
func (s Skip) Gate() string { return gatePrefix + string(s) }

// String names whom s skips.
func (s Skip) String() string {
	switch s {
	case Exited:
		return "the programs that have exited"
	case AbsentConsumers:
		return "any consumers that are disconnected or have exited"
	}
	if path, is := strings.CutPrefix(string(s), identityPrefix); is {
		return "the disconnected consumers of " + path
	}
	if name, is := strings.CutPrefix(string(s), certificatePrefix); is && !strings.Contains(name, "/") {
		return "the Certificates of namespace " + name
	}
	return string(s)
}

// Command returns the command that applies s, or "" if s is not valid.
func (s Skip) Command() string {
	if !s.Valid() {
		return ""
	}
	return "chancery rotate skip --" + string(s) + " --because TEXT"
}

// SkipOf returns the skip that an override of a gate stands for, if it is one.
func SkipOf(gate string) (Skip, bool) {
	s, is := strings.CutPrefix(gate, gatePrefix)
	return Skip(s), is
}
