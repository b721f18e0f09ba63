package inject

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/drain"
	"github.com/chancery-project/chancery/mesh/inject/probe"
)

// Names of the injected containers.
const (
	initContainer  = dataplane.InitContainer
	proxyContainer = dataplane.ProxyContainer
	drainContainer = dataplane.DrainContainer
)

// program is the path of Chancery's program in its image.
const program = "/chancery"

// Annotations that override Config.Metrics for a pod, and widen Config.AccessLog.
const (
	metricsAnnotation   = annotationPrefix + "metrics"
	accessLogAnnotation = annotationPrefix + "access-log"
)

func isInjected(c corev1.Container) bool { return dataplane.IsInjectedContainer(c.Name) }

// containers returns the init containers that precede the pod's own, which therefore can use the mesh. It also returns
// the volumes of the Secrets that they mount.
func (in *Injector) containers(pod *corev1.Pod, targets probe.Targets) ([]corev1.Container, []corev1.Volume, error) {
	options, optionErr := in.bootstrapFlags(pod.Annotations)
	exclusions, exclusionErr := exclusionFlags(pod.Annotations, len(targets) > 0)
	secrets, secretErr := httpsSecrets(pod)
	clientSecrets, clientErr := secretNames(pod, egressSecrets)
	if err := cmp.Or(optionErr, exclusionErr, secretErr, clientErr); err != nil {
		return nil, nil, err
	}
	setup := in.setup(slices.Concat(options, exclusions))
	proxy := in.envoy()
	proxy.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	// This probe only keeps the pod unready until a restarted Envoy has its configuration. The kubelet also runs it
	// while the pod stops, which would give a Job that succeeds a Warning event.
	if cmp.Or(pod.Spec.RestartPolicy, corev1.RestartPolicyAlways) == corev1.RestartPolicyAlways {
		proxy.ReadinessProbe = &corev1.Probe{
			ProbeHandler: envoyReady, InitialDelaySeconds: 2, PeriodSeconds: 10, TimeoutSeconds: 3, FailureThreshold: 6,
		}
	}
	helper := in.helper(targets)
	volumes := slices.Concat(mountCertificates(secrets, &setup, &proxy, &helper), mountClientSecrets(clientSecrets, &proxy))
	return []corev1.Container{setup, proxy, helper}, volumes, nil
}

// setup returns the init container that has the traffic captured, and then writes Envoy's bootstrap.
func (in *Injector) setup(flags []string) corev1.Container {
	c := in.container(initContainer, capture.ProxyUID)
	c.Args = append([]string{"proxy", "capture", "--pod-ip=$(POD_IPS)", "--bootstrap=" + bootstrapFile}, flags...)
	c.Env = []corev1.EnvVar{fromField("POD_IPS", "status.podIPs")}
	c.VolumeMounts = []corev1.VolumeMount{bootstrapMount}
	if in.capture == capture.ByNode {
		c.Args = append(c.Args, "--via-agent="+socketDir+"/"+capture.SocketName)
		c.VolumeMounts = append(c.VolumeMounts, socketMount)
		return c
	}
	c.Args = append(c.Args, "--node-ip=$(NODE_IP)")
	c.Env = append(c.Env, fromField("NODE_IP", "status.hostIP"))
	s := c.SecurityContext
	s.RunAsUser = new(int64(0))
	s.RunAsNonRoot = new(false)
	s.Capabilities.Add = []corev1.Capability{"NET_ADMIN", "DAC_OVERRIDE"} // the volume belongs to the proxy's user
	return c
}

// envoy returns the container that runs the stock Envoy.
func (in *Injector) envoy() corev1.Container {
	c := in.container(proxyContainer, capture.ProxyUID)
	c.Image = in.proxyImage
	c.Command = []string{"envoy"} // the stock entry point expects root
	// By default, Envoy starts a thread for each of the node's cores.
	c.Args = append([]string{"-c", bootstrapFile, "--concurrency", "2", "--disable-hot-restart", "--log-level", "warn",
		"--file-flush-interval-msec", "1000"}, drain.EnvoyArgs(bootstrapDir)...)
	c.VolumeMounts = []corev1.VolumeMount{socketMount, {Name: bootstrapVolume, MountPath: bootstrapDir, ReadOnly: true}}
	return c
}

// drainer returns the small sidecar that drains Envoy.
func (in *Injector) drainer(uid int64) corev1.Container {
	c := in.container(drainContainer, uid)
	c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	shrinkHelper(&c)
	c.Args = []string{"proxy", "drain", "--dir=" + bootstrapDir}
	c.Env = []corev1.EnvVar{{Name: "GOMAXPROCS", Value: "1"}}
	c.VolumeMounts = []corev1.VolumeMount{bootstrapMount}
	// Unlike a hook with HTTP, this one cannot be triggered over the network.
	c.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Exec: drainAction("--start")}}
	return c
}

// helper returns that sidecar for an application's pod. It also runs the pod's probes, and holds the next container
// back until Envoy is ready.
func (in *Injector) helper(targets probe.Targets) corev1.Container {
	c := in.drainer(capture.ProxyUID)
	// Each attempt waits, so an ordinary start has no Warning event. The kubelet never gives up, because a restart would
	// show as CrashLoopBackOff.
	c.StartupProbe = &corev1.Probe{
		Exec: drainAction("--ready"), PeriodSeconds: 1, TimeoutSeconds: 2 * int32(drain.ReadyTimeout/time.Second),
		FailureThreshold: math.MaxInt32,
	}
	if len(targets) > 0 {
		data, _ := json.Marshal(targets)                         // only strings and numbers
		value := strings.ReplaceAll(string(data), "$", `\u0024`) // the kubelet expands $(NAME)
		c.Env = append(c.Env, fromField(probe.AddressEnv, "status.podIP"), corev1.EnvVar{Name: probe.Env, Value: value})
	}
	return c
}

func drainAction(flag string) *corev1.ExecAction {
	return &corev1.ExecAction{Command: []string{program, "proxy", "drain", flag, "--dir=" + bootstrapDir}}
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
			RunAsUser: new(uid), RunAsGroup: new(uid), RunAsNonRoot: new(true),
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

// bootstrapFlags returns the bootstrap's flags for metrics and access logs. A pod's annotations can make it log more than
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
