package policyserver

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/percluster"
)

// The quota of each namespace of each cluster. There is no total, which one namespace could take from another.
const (
	maxNamespaceObjects = 10_000
	maxNamespaceBytes   = 32 << 20 // see cost
	// maxNamedRefusals is how many of a namespace's refused objects get a status.
	maxNamedRefusals = 100
)

var whyOverQuota = fmt.Sprintf("the namespace's policy objects exceed its quota of %d objects and %d MiB of memory; "+
	"delete some, or make them smaller", maxNamespaceObjects, maxNamespaceBytes>>20)

// quotas tracks what each namespace's objects take. An object that does not fit is not kept, and its namespace is
// closed for as long as there is one, because it may be a denial. Age therefore decides nothing: the namespace is
// closed if all its objects together do not fit, in whatever order they came. The Intake's lock guards it.
type quotas struct {
	root     string
	logger   *slog.Logger
	attacher *percluster.Attachers
	seed     maphash.Seed
	used     quota.Quota[sourceNamespace]  // the cost of the objects that are kept
	wanted   quota.Quota[sourceNamespace]  // the cost of the kept and the refused objects
	refused  map[sourceNamespace]*refusals // the namespaces that are closed
}

// sourceNamespace is a namespace of one source.
type sourceNamespace struct{ source, namespace string }

func objectCost(bytes int) quota.Cost { return quota.Cost{Count: 1, Bytes: bytes} }

// refusals holds just enough of a namespace's refused objects to tell when all would fit.
type refusals struct {
	costs map[string]map[uint64]int // by kind, then by the hash of the name
	named map[policy.Ref]bool       // the first maxNamedRefusals, which get a status
}

func newQuotas(attachers *percluster.Attachers, root string, logger *slog.Logger) *quotas {
	limit := quota.Cost{Count: maxNamespaceObjects, Bytes: maxNamespaceBytes}
	return &quotas{
		root: root, logger: logger, attacher: attachers, seed: maphash.MakeSeed(),
		used: quota.Quota[sourceNamespace]{Limit: limit}, wanted: quota.Quota[sourceNamespace]{Limit: limit},
		refused: map[sourceNamespace]*refusals{},
	}
}

// declareLimits exports the usage of the fullest namespace.
func (in *Intake) declareLimits(reg prometheus.Registerer) {
	fullest := in.quotas.wanted.Fullest
	limits.DeclareCapacity(reg, "policy_namespace_objects",
		func() (used, limit int64) { return int64(fullest().Count), maxNamespaceObjects })
	limits.DeclareCapacity(reg, "policy_namespace_bytes",
		func() (used, limit int64) { return int64(fullest().Bytes), maxNamespaceBytes })
}

// cost estimates the memory of an object: its JSON, its parsed form, in which each value takes far more than its text,
// and its compiled form.
func cost(r *watch.Read) int {
	const object, value = 1 << 10, 80
	n := object + 2*len(r.JSON) + value*bytes.Count(r.JSON, []byte(",")) + attach.Weight(&r.Object)
	for _, p := range slices.Concat(r.Errors, r.Warnings) {
		n += value + len(p.Field) + len(p.Message)
	}
	return n
}

// counts reports whether the quotas apply to an object. They exempt files, the root namespace and Namespaces.
func (q *quotas) counts(source string, ref policy.Ref) bool {
	return source != sourceFiles && ref.Namespace != q.root && ref.Kind != linkerd.KindNamespace
}

// admit charges an object, whose previous version must have been released, and reports whether it may be kept. If not,
// its namespace is now closed.
func (q *quotas) admit(source string, k *tracked) bool {
	ref := k.latest.Ref
	at := sourceNamespace{source, k.latest.Ref.Namespace}
	if !q.counts(source, ref) {
		return true
	}
	q.wanted.Add(at, objectCost(k.cost))
	if q.used.Take(at, objectCost(k.cost)) {
		return true
	}
	r := q.refused[at]
	if r == nil {
		r = &refusals{costs: map[string]map[uint64]int{}, named: map[policy.Ref]bool{}}
		q.refused[at] = r
		q.attacher.CloseNamespace(source, ref.Namespace, whyOverQuota)
		q.logger.Error("denying all traffic to a namespace", "namespace", ref.Namespace, "source", source,
			"reason", whyOverQuota)
	}
	kind := ref.GroupKind()
	r.costs[kind] = collect.Put(r.costs[kind], maphash.String(q.seed, ref.Name), k.cost)
	if len(r.named) < maxNamedRefusals {
		r.named[ref] = true
	}
	return false
}

// release ends the charge for an object, or its refusal. k is nil if it is not kept.
func (q *quotas) release(source string, ref policy.Ref, k *tracked) {
	if !q.counts(source, ref) {
		return
	}
	if at := (sourceNamespace{source, ref.Namespace}); k != nil {
		q.used.Release(at, objectCost(k.cost))
		q.wanted.Release(at, objectCost(k.cost))
	} else if q.isRefused(source, ref) {
		r := q.refused[at]
		name := maphash.String(q.seed, ref.Name)
		costs := r.costs[ref.GroupKind()]
		q.wanted.Release(at, objectCost(costs[name]))
		delete(costs, name)
		delete(r.named, ref)
	}
}

func (q *quotas) isRefused(source string, ref policy.Ref) bool {
	at := sourceNamespace{source, ref.Namespace}
	if q.refused[at] == nil {
		return false
	}
	_, refused := q.refused[at].costs[ref.GroupKind()][maphash.String(q.seed, ref.Name)]
	return refused
}

// relisted forgets the refusals that a list of a kind, or of all if that is empty, is about to replace.
func (q *quotas) relisted(source, kind string) {
	for at, r := range q.refused {
		for list, costs := range r.costs {
			if at.source == source && (kind == "" || list == kind) {
				for _, cost := range costs {
					q.wanted.Release(at, objectCost(cost))
				}
				delete(r.costs, list)
			}
		}
		maps.DeleteFunc(r.named, func(ref policy.Ref, _ bool) bool { return !q.isRefused(at.source, ref) })
	}
}

// reopen opens the namespaces that have no refused object left. The attacher must have all their objects by now.
func (q *quotas) reopen() {
	for at := range q.refused {
		if q.wanted.Used(at) == q.used.Used(at) {
			delete(q.refused, at)
			q.attacher.CloseNamespace(at.source, at.namespace, "")
			q.logger.Info("a namespace's policy objects are within its quota again", "namespace", at.namespace,
				"source", at.source)
		}
	}
}

// needsList reports whether a source has refused objects that would now fit, and must be read again.
func (in *Intake) needsList(source string) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	q := in.quotas
	for at := range q.refused {
		if at.source == source && q.wanted.Used(at).Within(q.wanted.Limit) {
			return true
		}
	}
	return false
}

// refusedStatuses returns the statuses of the first refused objects of each namespace.
func (in *Intake) refusedStatuses() (all []policy.Status) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for at, r := range in.quotas.refused {
		for ref := range r.named {
			all = append(all,
				policy.Status{Ref: ref, Source: at.source, Errors: []policy.Problem{{Message: whyOverQuota}}})
		}
	}
	slices.SortFunc(all, func(a, b policy.Status) int { return strings.Compare(a.Ref.String(), b.Ref.String()) })
	return all
}
