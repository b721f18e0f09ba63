package policy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
)

// addExport adds the policies and workloads that a server has exported, and notes what that server could not read.
func (in *Input) addExport(e *export) error {
	in.ofServer = e.checkInput
	p := in.settings.Parser()
	p.DefaultNamespace = cmp.Or(e.GetDefaultNamespace(), p.DefaultNamespace)
	in.policies.inheritFrom(p, e.inherited)
	for _, o := range e.GetObjects() {
		in.policies.addExisting(p, o, sourceServer, &in.remarks)
	}
	for _, message := range e.GetSourceErrors() {
		if names, is := strings.CutPrefix(message, parse.ClustersDiffer); is {
			in.remarks.gaps = append(in.remarks.gaps,
				"the server's clusters have different policies; give --cluster with one of "+names)
			continue
		}
		in.remarks.notes = append(in.remarks.notes, "the server's policies may be missing or out of date: "+message)
	}
	pods, err := in.serverPods()
	if err != nil {
		return err
	}
	exported := map[registry.Name]bool{}
	for i, data := range e.GetWorkloads() {
		var one policy.Workload
		if err := json.Unmarshal(data, &one); err != nil {
			return fmt.Errorf("server response: workloads[%d]: %w", i, err)
		}
		name := registry.Name{Namespace: one.Namespace, Name: one.Name}
		exported[name] = true
		workload := workloads.OfPod(one, sourceServer)
		for _, pod := range pods[name] {
			workload.TakePorts(pod)
		}
		in.workloads.all = append(in.workloads.all, workload)
	}
	for _, name := range slices.SortedFunc(maps.Keys(pods), registry.Name.Compare) {
		if !exported[name] {
			in.workloads.all = append(in.workloads.all, pods[name]...)
		}
	}
	return nil
}

// serverPods adds the Services of the server's CheckInput, and returns its pods.
func (in *Input) serverPods() (map[registry.Name][]*workloads.Workload, error) {
	pods := map[registry.Name][]*workloads.Workload{} // clusters may have pods of the same name
	for _, data := range in.ofServer.Objects {
		var head struct {
			Kind     string
			Metadata registry.Name
		}
		err := json.Unmarshal(data, &head)
		d := yamldoc.Document{Item: -1, APIVersion: "v1", Kind: head.Kind, JSON: data}
		if err == nil && d.Kind != "Pod" {
			_, err = in.workloads.services.Add(d, "")
		} else if pod, invalid := workloads.Read(d, sourceServer, ""); err == nil && invalid == nil {
			pod.Source = sourceServer
			pods[head.Metadata] = append(pods[head.Metadata], pod)
		} else if err == nil { // it exceeds a limit of this command
			in.remarks.notes = collect.AppendNew(in.remarks.notes, fmt.Sprintf("pod %s is skipped: %v", head.Metadata,
				invalid))
		}
		if err != nil {
			return nil, fmt.Errorf("server response: check input: %w", err)
		}
	}
	return pods, nil
}
