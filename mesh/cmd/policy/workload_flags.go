package policy

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

// Chosen holds the flags that describe a workload which is not in any source.
type Chosen struct {
	labels  map[string]string
	account string
}

// Add adds the flags to a command.
func (c *Chosen) Add(cmd *cobra.Command) {
	cmd.Flags().StringToStringVar(&c.labels, "labels", nil,
		"labels of a workload that is not in any file or cluster, such as app=cart,version=v1")
	cmd.Flags().StringVar(&c.account, "service-account", "", "service account of the workload, with --labels")
}

// Find returns the workload named NAMESPACE/NAME.
func (c *Chosen) Find(in *Input, name string) (*workloads.Workload, error) {
	namespace, short, ok := strings.Cut(name, "/")
	if !ok || namespace == "" || short == "" {
		return nil, fmt.Errorf("workload %q should be NAMESPACE/NAME, such as shop/cart", name)
	}
	if c.labels == nil {
		if c.account != "" {
			return nil, fmt.Errorf("--service-account requires --labels")
		}
		one, err := in.workloads.index().Find(name)
		if len(in.workloads.all) == 0 {
			err = fmt.Errorf("%w, or use --labels", err)
		}
		return one, in.workloads.explainMissing(name, err)
	}
	one := &workloads.Workload{Source: "--labels", Workload: policy.Workload{
		Namespace: namespace, Name: short, Labels: c.labels, ServiceAccount: c.account,
		Gateway: policy.GatewayOf(c.labels),
	}}
	in.workloads.services.Apply([]*workloads.Workload{one})
	return one, nil
}
