package inject

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/drain"
	"github.com/chancery-project/chancery/mesh/inject/probe"
)

// Names of what is injected. Only capture by the pod adds initContainer.
const (
	initContainer  = dataplane.InitContainer
	proxyContainer = dataplane.ProxyContainer
)

// Annotations that override Config.Metrics for a pod, and widen Config.AccessLog.
const (
	metricsAnnotation   = annotationPrefix + "metrics"
	accessLogAnnotation = annotationPrefix + "access-log"
)

// isInjected reports whether a container is Chancery's. That includes drainContainer, because a new pod may be a copy
// of any running pod.
func isInjected(c corev1.Container) bool {
	return c.Name == initContainer || c.Name == proxyContainer || c.Name == drainContainer
}

// containers returns the init containers that precede the pod's own, which therefore can use the mesh. The proxy is
// the last of them.
func (in *Injector) containers(pod *corev1.Pod, targets probe.Targets) ([]corev1.Container, error) {
	options, err := in.bootstrapFlags(pod.Annotations)
	if err != nil {
		return nil, err
	}
	exclusions, err := exclusionFlags(pod.Annotations, len(targets) > 0)
	if err != nil {
		return nil, err
	}
	proxy := in.proxy(pod, targets)
	proxy.Command = append(proxy.Command, options...)
	if in.capture == capture.ByNode {
		proxy.Command = append(proxy.Command, "--via-agent="+socketDir+"/"+capture.SocketName)
		proxy.Command = append(proxy.Command, exclusions...)
		return []corev1.Container{proxy}, nil
	}
	setup := in.container(initContainer, 0)
	setup.SecurityContext.Capabilities.Add = []corev1.Capability{"NET_ADMIN"}
	setup.Args = append([]string{"proxy", "capture", "--node-ip=$(NODE_IP)"}, exclusions...)
	setup.Env = []corev1.EnvVar{fromField("NODE_IP", "status.hostIP")}
	return []corev1.Container{setup, proxy}, nil
}

// proxy returns the sidecar in which Chancery's program runs Envoy. Its Command has the program's flags, and its Args
// are Envoy's command line.
func (in *Injector) proxy(pod *corev1.Pod, targets probe.Targets) corev1.Container {
	c := in.container(proxyContainer, capture.ProxyUID)
	c.Image = in.proxyImage
	c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	c.Command = []string{program, "proxy", "run", "--pod-ip=$(POD_IPS)", "--bootstrap=" + bootstrapFile}
	c.Args = append([]string{"--", "envoy"}, envoyArgs()...)
	c.Env = []corev1.EnvVar{{Name: "GOMAXPROCS", Value: "1"}, fromField("POD_IPS", "status.podIPs")}
	if len(targets) > 0 {
		data, _ := json.Marshal(targets)                         // only strings and numbers
		value := strings.ReplaceAll(string(data), "$", `\u0024`) // the kubelet expands $(NAME)
		c.Env = append(c.Env, fromField(probe.AddressEnv, "status.podIP"), corev1.EnvVar{Name: probe.Env, Value: value})
	}
	c.VolumeMounts = []corev1.VolumeMount{
		socketMount, {Name: programVolume, MountPath: programDir, ReadOnly: true},
		{Name: barrierVolume, MountPath: bootstrapDir},
	}
	c.Lifecycle = &corev1.Lifecycle{PostStart: drainHook(program, "--wait"), PreStop: drainHook(program, "--start")}
	// This probe only keeps the pod unready until a restarted Envoy has its configuration. The kubelet also runs it
	// while the pod stops, which would give a Job that succeeds a Warning event.
	if cmp.Or(pod.Spec.RestartPolicy, corev1.RestartPolicyAlways) == corev1.RestartPolicyAlways {
		c.ReadinessProbe = &corev1.Probe{ProbeHandler: envoyReady, PeriodSeconds: 10, TimeoutSeconds: 3, FailureThreshold: 6}
	}
	return c
}

// envoyArgs returns Envoy's flags.
func envoyArgs() []string {
	// By default, Envoy starts a thread for each of the node's cores.
	return append([]string{"-c", bootstrapFile, "--concurrency", "2", "--disable-hot-restart", "--log-level", "warn",
		"--file-flush-interval-msec", "1000"}, drain.EnvoyArgs(bootstrapDir)...)
}

// drainHook returns a hook that, unlike one with HTTP, cannot be triggered over the network.
func drainHook(program, flag string) *corev1.LifecycleHandler {
	return &corev1.LifecycleHandler{
		Exec: &corev1.ExecAction{Command: []string{program, "proxy", "drain", flag, "--dir=" + bootstrapDir}},
	}
}

var envoyReady = corev1.ProbeHandler{
	HTTPGet: &corev1.HTTPGetAction{Path: "/healthz/ready", Port: intstr.FromInt32(capture.ReadyPort)},
}

// container returns an unprivileged container with Chancery's image, which runs as uid.
func (in *Injector) container(name string, uid int64) corev1.Container {
	return corev1.Container{
		Name: name, Image: in.image, ImagePullPolicy: in.pullPolicy, Resources: *in.resources.DeepCopy(),
		TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
		SecurityContext: &corev1.SecurityContext{
			RunAsUser: &uid, RunAsGroup: &uid, RunAsNonRoot: new(uid != 0),
			AllowPrivilegeEscalation: new(false), ReadOnlyRootFilesystem: new(true),
			Capabilities:   &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
			SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
		},
	}
}

func fromField(name, path string) corev1.EnvVar {
	return corev1.EnvVar{Name: name, ValueFrom: &corev1.EnvVarSource{
		FieldRef: &corev1.ObjectFieldSelector{FieldPath: path},
	}}
}

// bootstrapFlags returns the proxy's flags for metrics and access logs. A pod's annotations can make it log more than
// the mesh's setting, but not less.
func (in *Injector) bootstrapFlags(annotations map[string]string) (flags []string, _ error) {
	metrics, err := strconv.ParseBool(cmp.Or(annotations[metricsAnnotation], strconv.FormatBool(in.metrics)))
	if err != nil {
		return nil, fmt.Errorf("annotation %s is %.40q; use true or false", metricsAnnotation,
			annotations[metricsAnnotation])
	}
	if metrics {
		flags = append(flags, "--metrics")
	}
	log := cmp.Or(annotations[accessLogAnnotation], in.accessLog)
	if err := mesh.CheckAccessLog(log); err != nil {
		return nil, fmt.Errorf("annotation %s %w", accessLogAnnotation, err)
	}
	if log == mesh.LogExceptions && in.accessLog == mesh.LogExceptions {
		flags = append(flags, "--access-log="+log)
	}
	return flags, nil
}

// exclusionFlags validates the annotations that exclude traffic from capture, and returns them as flags. If the pod has
// rewritten probes, their port is excluded too.
func exclusionFlags(annotations map[string]string, hasProbes bool) (flags []string, _ error) {
	for _, key := range []string{excludeInboundPorts, excludeOutboundPorts, excludeOutboundNetworks} {
		list := annotations[key]
		_, err := capture.ParsePorts(list)
		if key == excludeOutboundNetworks {
			_, err = capture.ParseNetworks(list)
		}
		if err == nil && key == excludeInboundPorts && hasProbes {
			list = strings.TrimPrefix(fmt.Sprintf("%s,%d", list, probe.Port), ",")
			if _, err = capture.ParsePorts(list); err != nil {
				err = fmt.Errorf("%w, counting port %d for the pod's probes", err, probe.Port)
			}
		}
		if err != nil {
			return nil, fmt.Errorf("annotation %s: %w", key, err)
		}
		if list != "" {
			flags = append(flags, "--"+strings.TrimPrefix(key, annotationPrefix)+"="+list)
		}
	}
	return flags, nil
}
