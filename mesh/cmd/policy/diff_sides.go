package policy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/compare"
	"github.com/chancery-project/chancery/policy/lint"
	"github.com/chancery-project/chancery/policy/workloads"
)

// This file loads the two sides of `policy diff`, and pairs their workloads. before and after are the arguments OLD and
// NEW, and was and is are their Inputs.

// areFiles reports whether both sides are files. A running pod differs from its manifest without any edit, so only
// files show an edited workload.
func areFiles(before, after string) bool {
	return !strings.HasPrefix(before, "@") && !strings.HasPrefix(after, "@")
}

// both loads both sides, a running server first, so that files are read with its mesh settings.
func (d *diffFlags) both(ctx context.Context, before, after string) (was, is *Input, err error) {
	if after == running {
		is, was, err = d.both(ctx, after, before)
		return was, is, err
	}
	if was, err = d.load(ctx, before); err != nil {
		return nil, nil, err
	}
	if before == running {
		d.source.Base = &was.settings.Mesh
	}
	is, err = d.load(ctx, after)
	return was, is, err
}

// load reads one side's policies, plus the files of -f.
func (d *diffFlags) load(ctx context.Context, name string) (*Input, error) {
	f := d.source
	switch {
	case name == cluster && f.Kubeconfig == "":
		return nil, fmt.Errorf("%s needs --kubeconfig", cluster)
	case name == running && !f.hasServer():
		return nil, fmt.Errorf("%s needs -c or --admin", running)
	case !strings.HasPrefix(name, "@"):
		f.Files = append([]string{name}, f.Files...)
	case name != cluster && name != running:
		return nil, fmt.Errorf("unknown source %s; use %s or %s, or ./%s for a file with that name",
			name, cluster, running, name)
	}
	// A side must not include the policies of another source.
	if name != cluster {
		f.Kubeconfig = ""
	}
	if name != running {
		f.Server.Config = ""
		f.Server.Socket = ""
	}
	in, err := f.loadValid(ctx)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return in, nil
}

// versionsOf returns each workload as OLD and as NEW have it, in two parallel lists. The versions differ only if edits
// is set and each side has exactly one workload of that name. The new version then also gets the ports that only the
// old one has, so that those are compared too.
func versionsOf(was, is *Input, all []*workloads.Workload, edits bool) (olds, news []*workloads.Workload) {
	var named [2]map[string][]*workloads.Workload
	for side, in := range []*Input{was, is} {
		named[side] = map[string][]*workloads.Workload{}
		for _, one := range in.workloads.all {
			named[side][one.String()] = append(named[side][one.String()], one)
		}
	}
	for i, one := range all {
		old := named[0][one.String()]
		now := named[1][one.String()]
		switch {
		case !edits || len(old) != 1 || len(now) != 1:
			olds = append(olds, one)
			news = append(news, one)
		case i == 0 || all[i-1].String() != one.String(): // once for each name, which all may list twice
			edited := *now[0]
			edited.Ports = slices.Concat(edited.Ports, slices.DeleteFunc(slices.Clone(old[0].Ports),
				func(p workloads.Port) bool { return now[0].Listens(p.Number) }))
			olds = append(olds, old[0])
			news = append(news, &edited)
		}
	}
	return olds, news
}

// pairsOf returns the policy sets to compare, and the policies that select no workload.
func pairsOf(was, is *Input, all []*workloads.Workload, edits bool) ([]compare.Pair, []string, error) {
	olds, news := versionsOf(was, is, all, edits)
	before, old, err := was.attach().effectives(olds)
	if err != nil {
		return nil, nil, err
	}
	after, now, err := is.attach().effectives(news)
	if err != nil {
		return nil, nil, err
	}
	pairs := make([]compare.Pair, len(news))
	for i, w := range news {
		pairs[i] = compare.Pair{Workload: w, Old: before[i], New: after[i]}
	}
	var unattached []string
	for side, statuses := range map[string][]policy.Status{"OLD": old, "NEW": now} {
		for _, s := range statuses {
			if lint.SelectsNothing(s) {
				unattached = append(unattached, fmt.Sprintf("%s in %s (%s)", s.Ref, side, s.Source))
			}
		}
	}
	slices.Sort(unattached)
	return pairs, unattached, nil
}
