package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/test/bench/internal/statistics"
)

// The mesh of the target.
const (
	namespaces   = 100
	inNamespace  = 50  // workloads
	ofNamespace  = 100 // policies, one in ten for the whole namespace
	applications = 25  // of a namespace
	targetChange = 10 * time.Millisecond
	changes      = 31
)

func namespace(i int) string { return fmt.Sprintf("ns-%03d", i) }

// object is policy number i of a namespace. round is in it, so that each is another one.
func object(ns, i, round int) policy.Object {
	ref := policy.Ref{Kind: "AuthorizationPolicy", Namespace: namespace(ns), Name: fmt.Sprintf("p%03d", i)}
	o := policy.Object{Ref: ref}
	if i%10 != 0 {
		o.Target.Labels = map[string]string{"app": fmt.Sprint("app-", i%applications)}
	}
	rule := policy.Rule{From: []policy.Clause{{match(policy.FieldPrincipal, caller(i), caller(i+1)), match(policy.FieldNamespace, fmt.Sprint("team-", i))}},
		To: []policy.Clause{{match(policy.FieldMethod, "GET", "HEAD"), match(policy.FieldPath, "/api/*", fmt.Sprintf("/round-%d", round))}}}
	o.Authorization = &policy.Authorization{Ref: ref, Target: o.Target, Action: policy.Allow, Rules: []policy.Rule{rule, rule}}
	if i%5 == 0 {
		o.Authorization.Action = policy.Deny
	}
	return o
}

// change measures one changed policy among all: one that selects the workloads of one application, and one of a whole namespace.
func change(ctx context.Context, stdout io.Writer) error {
	a := attach.New(policy.Mesh{TrustDomains: []string{"cluster.local", "old.example.com"}})
	var objects []policy.Object
	for ns := range namespaces {
		for i := range ofNamespace {
			objects = append(objects, object(ns, i, 0))
		}
	}
	began := time.Now()
	a.Replace("bench", objects)
	var followed [namespaces][]*attach.Subscription
	for ns := range namespaces {
		for i := range inNamespace {
			w := policy.Workload{Namespace: namespace(ns), Name: fmt.Sprint("pod-", i), Labels: map[string]string{"app": fmt.Sprint("app-", i%applications), "pod": fmt.Sprint(i)}}
			followed[ns] = append(followed[ns], a.Subscribe(w))
		}
	}
	loaded := time.Since(began)
	began = time.Now()
	if n := len(a.Statuses(nil)); n != namespaces*ofNamespace {
		return fmt.Errorf("%d policies have a status", n)
	}
	fmt.Fprintf(stdout, "policy change loaded=%dms statuses=%dms policies=%d workloads=%d\n", loaded.Milliseconds(), time.Since(began).Milliseconds(), namespaces*ofNamespace, namespaces*inNamespace)
	var missed error
	for _, scope := range []struct {
		name  string
		which int
	}{{"application", 1}, {"namespace", 0}} {
		var times, attaching, compiling, all, floors []time.Duration
		touched := 0
		for round := range changes {
			if err := ctx.Err(); err != nil {
				return err
			}
			ns := (round * 7) % namespaces
			o := object(ns, scope.which, round+1)
			floors = append(floors, lookAt(objects, &o))
			before := a.Touched()
			var wake []<-chan struct{}
			for _, s := range followed[ns] {
				_, _, c := s.Set()
				wake = append(wake, c)
			}
			began := time.Now()
			a.Put("bench", o)
			attached := time.Since(began)
			each, err := compileWoken(followed[ns], wake)
			if err != nil {
				return err
			}
			if touched = int(a.Touched() - before); len(each) != touched || touched == 0 || touched == namespaces*inNamespace {
				return fmt.Errorf("%d workloads were touched, and %d were woken", touched, len(each))
			}
			var sum time.Duration
			for _, d := range each {
				sum += d
			}
			one := statistics.Median(each)
			attaching = append(attaching, attached)
			compiling = append(compiling, one)
			all = append(all, attached+sum)
			times = append(times, attached+one)
		}
		t := statistics.Median(times)
		floor := statistics.Median(floors)
		met := t < targetChange
		fmt.Fprintf(stdout, "policy change scope=%s policies=%d workloads=%d touched=%d attach=%.3fms each=%.2fms time=%.2fms floor=%.3fms ratio=%.1f all=%.1fms target=%dms %s\n", scope.name,
			namespaces*ofNamespace, namespaces*inNamespace, touched, ms(statistics.Median(attaching)), ms(statistics.Median(compiling)), ms(t), ms(floor), t.Seconds()/floor.Seconds(), ms(statistics.Median(all)),
			targetChange.Milliseconds(), verdict(met))
		missed = errors.Join(missed, withinLimit(scope.name, t.Seconds()/floor.Seconds(), limitChange))
	}
	return missed
}

func ms(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e6 }

// compileWoken does for each workload whose set changed what its agent does, and returns how long each took: it makes the set ready, and compiles it for Envoy.
func compileWoken(followed []*attach.Subscription, wake []<-chan struct{}) ([]time.Duration, error) {
	var out []time.Duration
	for i, s := range followed {
		select {
		case <-wake[i]:
		default:
			continue
		}
		began := time.Now()
		set, _, _ := s.Set()
		e, err := policy.NewEffective(set)
		if err != nil {
			return nil, err
		}
		if _, err := envoy.Compile(e, envoy.Options{}); err != nil {
			return nil, err
		}
		out = append(out, time.Since(began))
	}
	return out, nil
}

// lookAt is the floor: it looks at each policy for whether it is of the same namespace and label, and does nothing with that.
func lookAt(objects []policy.Object, o *policy.Object) time.Duration {
	began := time.Now()
	n := 0
	for i := range objects {
		x := &objects[i]
		if x.Ref.Namespace == o.Ref.Namespace && x.Target.Labels["app"] == o.Target.Labels["app"] {
			n++
		}
	}
	if n == 0 {
		return 0
	}
	return time.Since(began)
}
