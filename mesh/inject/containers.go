package inject

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/chancery-project/chancery/api/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/drain"
	"github.com/chancery-project/chancery/mesh/inject/probe"
)

// Names of what is injected.
const (
	initContainer   = "chancery-init"
	proxyContainer  = "chancery-proxy"
	drainContainer  = "chancery-drain"
	socketVolume    = "chancery-proxy-socket"
	bootstrapVolume = "chancery-proxy-bootstrap"
)

const (
	socketDir     = "/run/chancery"
	bootstrapDir  = "/etc/chancery-proxy"
	bootstrapFile = bootstrapDir + "/bootstrap.json"
	// helperUID is not the proxy's, whose connections to its own pod are captured.
	helperUID = 65532
)

// Annotations that override Config.Metrics for a pod, and widen Config.AccessLog.
const (
	metricsAnnotation   = annotationPrefix + "metrics"
	accessLogAnnotation = annotationPrefix + "access-log"
)

var volumes = []corev1.Volume{
	{Name: socketVolume, VolumeSource: corev1.VolumeSource{
		CSI: &corev1.CSIVolumeSource{Driver: "csi.chancery.dev", ReadOnly: new(true)},
	}},
	{Name: bootstrapVolume, VolumeSource: corev1.VolumeSource{
		// The cluster autoscaler does not evict a pod with an emptyDir on disk.
		EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory},
	}},
}

func isInjected(c corev1.Container) bool {
	return c.Name == initContainer || c.Name == proxyContainer || isHelper(&c)
}

func isHelper(c *corev1.Container) bool { return c.Name == drainContainer }

// containers returns the init containers that precede the pod's own, which therefore can use the mesh.
func (in *Injector) containers(pod *corev1.Pod, targets probe.Targets) ([]corev1.Container, error) {
	setup, err := in.setup(pod.Annotations, len(targets) > 0)
	proxy := in.proxy()
	// The next container waits for the hook of chancery-drain, which costs the kubelet a second less than a startup
	// probe. This probe only keeps the pod unready until a restarted Envoy has its configuration. The kubelet also runs
	// it while the pod stops, which would give a Job that succeeds a Warning event.
	if cmp.Or(pod.Spec.RestartPolicy, corev1.RestartPolicyAlways) == corev1.RestartPolicyAlways {
		proxy.ReadinessProbe = &corev1.Probe{
			ProbeHandler: envoyReady, InitialDelaySeconds: 2, PeriodSeconds: 10, TimeoutSeconds: 3, FailureThreshold: 6,
		}
	}
	return []corev1.Container{setup, proxy, in.afterProxy(targets)}, err
}

var envoyReady = corev1.ProbeHandler{
	HTTPGet: &corev1.HTTPGetAction{Path: "/healthz/ready", Port: intstr.FromInt32(capture.ReadyPort)},
}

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

func (in *Injector) setup(annotations map[string]string, hasProbes bool) (corev1.Container, error) {
	c := in.container(initContainer, helperUID)
	if in.capture == capture.ByNode {
		c.Args = []string{"proxy", "capture", "--via-agent=" + socketDir + "/" + capture.SocketName}
		c.VolumeMounts = []corev1.VolumeMount{{Name: socketVolume, MountPath: socketDir, ReadOnly: true}}
	} else {
		c = in.container(initContainer, 0)
		c.SecurityContext.Capabilities.Add = []corev1.Capability{"NET_ADMIN"}
		c.Args = []string{"proxy", "capture", "--node-ip=$(NODE_IP)"}
		c.Env = []corev1.EnvVar{fromField("NODE_IP", "status.hostIP")}
	}
	c.Args = append(c.Args, "--pod-ip=$(POD_IPS)", "--bootstrap="+bootstrapFile)
	c.Env = append(c.Env, fromField("POD_IPS", "status.podIPs"))
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: bootstrapVolume, MountPath: bootstrapDir})
	metrics, err := strconv.ParseBool(cmp.Or(annotations[metricsAnnotation], strconv.FormatBool(in.metrics)))
	if err != nil {
		return c, fmt.Errorf("annotation %s is %.40q; use true or false", metricsAnnotation,
			annotations[metricsAnnotation])
	}
	if metrics {
		c.Args = append(c.Args, "--metrics")
	}
	log := cmp.Or(annotations[accessLogAnnotation], in.accessLog)
	if err := mesh.CheckAccessLog(log); err != nil {
		return c, fmt.Errorf("annotation %s %w", accessLogAnnotation, err)
	}
	if log == mesh.LogExceptions && in.accessLog == mesh.LogExceptions {
		c.Args = append(c.Args, "--access-log="+log)
	}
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
			return c, fmt.Errorf("annotation %s: %w", key, err)
		}
		if list != "" {
			c.Args = append(c.Args, "--"+strings.TrimPrefix(key, annotationPrefix)+"="+list)
		}
	}
	return c, nil
}

func (in *Injector) proxy() corev1.Container {
	c := in.container(proxyContainer, capture.ProxyUID)
	c.Image = in.proxyImage
	c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	c.Command = []string{"envoy"} // the stock entry point expects root
	// By default, Envoy starts a thread for each of the node's cores.
	c.Args = []string{"-c", bootstrapFile, "--concurrency", "2", "--disable-hot-restart", "--log-level", "warn",
		"--file-flush-interval-msec", "1000"}
	c.Args = append(c.Args, drain.EnvoyArgs(bootstrapDir)...)
	c.VolumeMounts = []corev1.VolumeMount{
		{Name: socketVolume, MountPath: socketDir, ReadOnly: true},
		{Name: bootstrapVolume, MountPath: bootstrapDir, ReadOnly: true},
	}
	return c
}
