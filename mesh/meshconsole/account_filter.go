package meshconsole

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
)

// accountFilter finds the service accounts that a workload's policies may name. The policies treat all other accounts
// of a namespace alike, so one decision serves for those. It may select too many, but never too few.
type accountFilter struct {
	exact    map[string]bool
	patterns []policy.Value
}

func newAccountFilter(set *policy.Set) *accountFilter {
	f := &accountFilter{exact: map[string]bool{}}
	for _, a := range set.Authorizations {
		for _, rule := range a.Rules {
			for _, m := range slices.Concat(slices.Concat(rule.From...), rule.When) {
				if m.Field == policy.FieldPrincipal || m.Field == policy.FieldServiceAccount {
					f.add(slices.Concat(m.Values, m.Not))
				}
			}
		}
	}
	for g := range witness.Grants(set) {
		f.add(g.Principals(&set.Mesh))
	}
	return f
}

// add records the last path segment of each value, such as "web" for "cluster.local/ns/shop/sa/web". Only that segment
// can name a service account.
func (f *accountFilter) add(values []policy.Value) {
	for _, v := range values {
		v.Text = v.Text[strings.LastIndexByte(v.Text, '/')+1:]
		switch {
		case v.Type == policy.Exact:
			f.exact[v.Text] = true
		case v.Text != "" && !slices.Contains(f.patterns, v):
			f.patterns = append(f.patterns, v)
		}
	}
}

// selects reports whether a policy may name the account. It tries each pattern both as a prefix and as a suffix.
func (f *accountFilter) selects(account string) bool {
	return f.exact[account] || slices.ContainsFunc(f.patterns, func(v policy.Value) bool {
		return strings.HasPrefix(account, v.Text) || strings.HasSuffix(account, v.Text)
	})
}
