package policyserver

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/mesh/linkerd/pods"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

const (
	// linkerdConfigMap is where Linkerd's chart records its values.
	linkerdConfigMap = "linkerd-config"
	// maxStored bounds the file with some of those values. A whole ConfigMap has at most 1 MiB.
	maxStored = 4 << 20
)

// InstallationFile returns the file with the last values of that ConfigMap, given Env.GoodFile.
func InstallationFile(goodFile string) string {
	return strings.TrimSuffix(goodFile, ".json") + "-linkerd.json"
}

// installation follows the settings of the Linkerd whose proxies are served. While they cannot be read, the last ones
// stay in effect.
type installation struct {
	*kube.Watch
	cluster  string
	settings *linkerd.Settings
	pods     *pods.Index
	file     string
	// tried is closed after the first attempt to read the ConfigMap. Proxies get no policies until then, because the
	// stored settings may be too lax.
	tried     chan struct{}
	markTried func()

	mu      sync.Mutex // guards the rest
	values  linkerd.Installed
	invalid error // why the ConfigMap has no usable settings, or nil
}

// openInstallation loads the stored settings and prepares the watch, without contacting the cluster.
func openInstallation(env Env, index *pods.Index) (*installation, error) {
	cluster := env.Proxies
	api, err := env.PodWatch.API(cluster.Name, cluster.Kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("linkerd: watching %s in cluster %s: %w", linkerdConfigMap, cluster.Name, err)
	}
	in := &installation{
		cluster: cluster.Name, settings: env.Linkerd, pods: index, file: InstallationFile(env.GoodFile),
		tried: make(chan struct{}),
	}
	in.markTried = sync.OnceFunc(func() { close(in.tried) })
	in.Watch = api.Watch(kube.ConfigMaps, &kube.Watch{
		Namespace: env.Linkerd.ControlNamespace, Fields: "metadata.name=" + linkerdConfigMap,
		Put:     func(o runtime.Object) { in.replace([]runtime.Object{o}) },
		Drop:    func(runtime.Object) { in.replace(nil) },
		Replace: in.replace, Logger: env.Logger.With("cluster", cluster.Name),
		Hint: func(err error) error {
			in.markTried()
			return err
		},
	})
	var stored linkerd.Installed
	data, err := infile.Read(in.file, maxStored)
	if err == nil {
		err = json.Unmarshal(data, &stored)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		stored = nil
		in.Logger.Warn("cannot load Linkerd's last settings", "file", in.file, "reason", err.Error())
	}
	in.apply(stored)
	return in, nil
}

// apply puts settings into effect for the cluster's pods.
func (in *installation) apply(values linkerd.Installed) {
	in.values = values
	in.pods.Inherit(in.cluster, func(p policy.Pod) *policy.Pod { return in.settings.Inherit(p, values) })
}

// replace applies and stores the settings in the ConfigMap. found is empty if that does not exist. A missing or invalid
// ConfigMap leaves the last settings in effect.
func (in *installation) replace(found []runtime.Object) {
	defer in.markTried()
	in.mu.Lock()
	defer in.mu.Unlock()
	var values linkerd.Installed
	in.invalid = errors.New("it does not exist")
	if len(found) > 0 {
		values, in.invalid = linkerd.ParseInstalled(found[0].(*corev1.ConfigMap).Data["values"])
	}
	if in.invalid != nil || maps.Equal(values, in.values) {
		return
	}
	in.apply(values)
	data, _ := json.Marshal(values) // only strings
	if err := process.ReplaceFile(in.file, data, 0o600); err != nil {
		in.Logger.Warn("cannot store Linkerd's settings", "reason", err.Error())
	}
}

// problems implements LinkerdProxies.Problems.
func (in *installation) problems(ttl time.Duration) (differences, unread []string) {
	since, err := in.Failing()
	_, listed := in.Lag(time.Now())
	in.mu.Lock()
	defer in.mu.Unlock()
	if listed && (err == nil || time.Since(since) < health.Grace("linkerd.unread")) {
		err = in.invalid
	}
	if err != nil && in.settings.Inherits() && in.pods.Meshed(in.cluster) {
		unread = []string{fmt.Sprintf("ConfigMap %s/%s: %.300s", in.Namespace, linkerdConfigMap, err)}
	}
	if in.invalid == nil {
		differences = in.settings.Differences(in.values, ttl)
	}
	return differences, unread
}
