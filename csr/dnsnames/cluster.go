package dnsnames

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// cluster holds the reserved names and the Services of one cluster. The reserved names are the API server's host, and
// the hosts that the API server calls, such as webhooks.
type cluster struct {
	named sync.Map // the *podwatch.Pod of each pod that has opted in to DNS names, by UID

	Cluster
	apiServer     string        // its host
	calledWatches []*kube.Watch // one for each of kube.CallerKinds
	serviceWatch  *kube.Watch   // nil unless pods get names
	pods          *podwatch.Follower
	changed       func()      // signals that the names of pods may have changed
	stored        storedNames // the copy of reserved that survives a restart

	mu       sync.RWMutex                   // guards the rest
	called   map[string]map[string][]string // the hosts that the API server calls, by kind and object name
	reserved reserved                       // derived from called
	services map[string]map[string]*object  // by namespace and name
}

func newCluster(config Cluster, services bool, changed func(), logger *slog.Logger) *cluster {
	c := &cluster{
		Cluster: config, changed: changed, called: map[string]map[string][]string{},
		services: map[string]map[string]*object{},
	}
	watch := func(k *kube.Kind, update func(objects []runtime.Object, deleted, all bool)) *kube.Watch {
		return config.Pods.API().Watch(k, &kube.Watch{
			Logger: logger, Trim: trim, Hint: hint,
			Put:     func(o runtime.Object) { update([]runtime.Object{o}, false, false) },
			Drop:    func(o runtime.Object) { update([]runtime.Object{o}, true, false) },
			Replace: func(list []runtime.Object) { update(list, false, true) },
		})
	}
	for _, k := range kube.CallerKinds {
		c.calledWatches = append(c.calledWatches, watch(k, func(objects []runtime.Object, deleted, all bool) {
			c.updateCalled(k.Kind, objects, deleted, all)
		}))
	}
	c.apiServer = c.calledWatches[0].Client.Get().URL().Hostname()
	if services {
		c.serviceWatch = watch(kube.Services, c.updateServices)
		c.pods = c.followPods()
	}
	return c
}

// hint adds the remedy to an error that is caused by a missing permission.
func hint(err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%w; let the server list and watch it, or set dnsNames.enabled in the chart", err)
	}
	return err
}

func (c *cluster) run(ctx context.Context) {
	var running sync.WaitGroup
	for _, w := range c.calledWatches {
		running.Go(func() { w.Run(ctx) })
	}
	if c.serviceWatch != nil {
		running.Go(func() { c.serviceWatch.Run(ctx) })
		running.Go(func() { c.pods.Run(ctx) })
	}
	running.Wait()
}

// starting reports whether a watch has neither listed its objects nor failed.
func (c *cluster) starting() bool {
	return slices.ContainsFunc(c.calledWatches, func(w *kube.Watch) bool {
		return errors.Is(w.Err(), kube.ErrNotListed)
	})
}

// current returns an error if the cluster's reserved names may be out of date.
func (c *cluster) current(now time.Time) (err error) {
	for _, w := range c.calledWatches {
		err = cmp.Or(err, c.lagging(w, now))
	}
	return err
}

// servicesCurrent returns an error if the cluster's Services or its pods' labels may be out of date.
func (c *cluster) servicesCurrent(now time.Time) error {
	if lag, _ := c.Pods.Lag(now); lag > max(maxLag, c.MaxOutage) {
		return fmt.Errorf("cluster %s: the watch of pods is broken", c.Name)
	}
	return c.lagging(c.serviceWatch, now)
}

// lagging returns an error if a watch's state may no longer be used. A watch may be broken for maxLag. If the pod watch
// is broken too, the API server is unreachable, and the length of that outage is added to the allowance until it
// reaches MaxOutage.
func (c *cluster) lagging(w *kube.Watch, now time.Time) error {
	allowed := maxLag
	if outage, listed := c.Pods.Lag(now); listed && outage < c.MaxOutage {
		allowed += outage
	}
	if lag, listed := w.Lag(now); listed && lag <= allowed {
		return nil
	}
	return fmt.Errorf("cluster %s: %w", c.Name, cmp.Or(w.Err(), errors.New(w.Resource+" may be out of date")))
}

// owner returns who a name is reserved for in this cluster, or "".
func (c *cluster) owner(name string) string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return cmp.Or(c.reserved.owner(name), c.stored.names.owner(name))
}

// updateCalled records the hosts in webhook configurations, CRDs or APIServices, and rebuilds the reserved names if
// they differ. objects is the object of one event or, if all is set, the complete list of the kind.
func (c *cluster) updateCalled(kind string, objects []runtime.Object, deleted, all bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if all || c.called[kind] == nil {
		c.called[kind] = map[string][]string{}
	}
	differs := all
	for _, item := range objects {
		o := item.(*object)
		old := c.called[kind][o.Name]
		if hosts := o.hosts; deleted || hosts == nil {
			delete(c.called[kind], o.Name)
		} else {
			c.called[kind][o.Name] = hosts
		}
		differs = differs || !slices.Equal(old, c.called[kind][o.Name])
	}
	if !differs {
		return
	}
	c.reserved = reserved{}
	c.reserved.add(c.apiServer, "the API server of cluster "+c.Name)
	for kind, byName := range c.called {
		for name, hosts := range byName {
			for _, host := range hosts {
				c.reserved.add(host, kind+" "+name+" in cluster "+c.Name)
			}
		}
	}
	c.store()
	c.changed()
}

// updateServices records Services. objects is the Service of one event or, if all is set, the complete list.
func (c *cluster) updateServices(objects []runtime.Object, deleted, all bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if all {
		clear(c.services)
	}
	differs := all
	for _, item := range objects {
		s := item.(*object)
		old := c.services[s.Namespace][s.Name]
		differs = differs || deleted || old == nil || !reflect.DeepEqual(old.Spec, s.Spec)
		if deleted {
			collect.DeleteFrom(c.services, s.Namespace, s.Name)
		} else {
			c.services[s.Namespace] = collect.Put(c.services[s.Namespace], s.Name, s)
		}
	}
	if differs {
		c.changed()
	}
}
