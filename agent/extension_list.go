package agent

import (
	"slices"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
)

// extensionParts holds the parts of each of an agent's extensions, and asks them in the order of the list.
type extensionParts []*Parts

func openExtensions(openers []Opener, host Host) (all extensionParts, _ error) {
	for _, open := range openers {
		parts, err := open(host)
		if err != nil {
			return nil, err
		}
		all = append(all, parts)
	}
	return all, nil
}

// ready returns the first reason why an extension cannot serve workloads, or nil.
func (all extensionParts) ready() error {
	for _, x := range all {
		if err := x.Checks.Ready(); err != nil {
			return err
		}
	}
	return nil
}

func (all extensionParts) notices(streams []sds.StreamStatus) (out []string) {
	for _, x := range all {
		out = append(out, x.Checks.Notices(streams)...)
	}
	return out
}

func (all extensionParts) programs(workloads map[string]Workload) (out []*chanceryv1.ReportedProgram) {
	for _, x := range all {
		out = append(out, x.Checks.Programs(workloads)...)
	}
	return out
}

func (all extensionParts) describe(podUID string, out *adminv1.AgentReport) {
	for _, x := range all {
		x.Checks.Describe(podUID, out)
	}
}

func (all extensionParts) listed() {
	for _, x := range all {
		x.Observer.Listed()
	}
}

func (all extensionParts) rootChanged(podUID string, oldIssuer []byte) {
	for _, x := range all {
		x.Observer.RootChanged(podUID, oldIssuer)
	}
}

func (all extensionParts) proxied(pod PodInfo, port uint16) bool {
	return slices.ContainsFunc(all, func(x *Parts) bool { return x.Observer.Proxied(pod, port) })
}

func (all extensionParts) pinnedIdentity(peer socket.Peer) (path string, pinned bool) {
	for _, x := range all {
		if path, pinned = x.Observer.PinnedIdentity(peer); pinned {
			return path, true
		}
	}
	return "", false
}
