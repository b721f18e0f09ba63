package volumes

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// CheckFormat returns an error unless the driver accepts a value of the attribute Files.
func CheckFormat(format string) error {
	if format != PEM && format != PKCS12 {
		return fmt.Errorf("attribute %s is %.40q; use %s or %s", Files, format, PEM, PKCS12)
	}
	return nil
}

// template is a pod, or an object with a pod's template.
type template struct {
	Spec struct {
		corev1.PodSpec
		Template, JobTemplate *template
	}
}

// inAttributes is part of the path of every attribute of a volume.
const inAttributes = ".csi.volumeAttributes."

// CheckObject returns the mistakes that Check finds in the JSON of a pod, or of a workload with a pod's template.
func CheckObject(data []byte) []string {
	if !strings.Contains(string(data), Driver) {
		return nil
	}
	t := new(template)
	err := json.Unmarshal(data, t)
	if e, mistyped := errors.AsType[*json.UnmarshalTypeError](err); mistyped && strings.Contains(e.Field, inAttributes) {
		return []string{fmt.Sprintf("%.120q is not a string, so Kubernetes refuses the object; quote its value", e.Field)}
	} else if err != nil {
		return nil
	}
	for t.Spec.Template != nil || t.Spec.JobTemplate != nil {
		t = cmp.Or(t.Spec.Template, t.Spec.JobTemplate)
	}
	return Check(&t.Spec.PodSpec)
}

// Check returns the mistakes in a pod's use of the driver's volumes. Each has its remedy after the last semicolon.
func Check(pod *corev1.PodSpec) (mistakes []string) {
	group := cmp.Or(pod.SecurityContext, new(corev1.PodSecurityContext)).FSGroup
	for _, v := range pod.Volumes {
		if v.CSI == nil || v.CSI.Driver != Driver {
			continue
		}
		format, hasFiles := v.CSI.VolumeAttributes[Files]
		if format == ProxyProgram || format == ProxyState {
			continue
		}
		add := func(format string, args ...any) {
			mistakes = collect.AppendNew(mistakes, fmt.Sprintf("volume %.63q: ", v.Name)+fmt.Sprintf(format, args...))
		}
		if v.CSI.ReadOnly == nil || !*v.CSI.ReadOnly {
			add("it is not read-only, so the pod cannot start; set csi.readOnly: true")
		}
		checkAttributes(v.CSI.VolumeAttributes, add)
		for m := range mountsOf(pod, v.Name) {
			c := m.container
			switch {
			case m.isWhole() && format == PEM && (group == nil || *group == 0) && refusesOpenKey(c, m.MountPath):
				add("PostgreSQL in container %.63q refuses the key, whose mode is 0644; "+
					"set the pod's securityContext.fsGroup, and not to 0", c.Name)
			case !m.outdates(): // the container sees updates, or needs none
			case hasFiles:
				add("container %.63q mounts a subPath, which gets no renewals, so the files expire; "+
					"mount the whole volume", c.Name)
			default:
				add("container %.63q mounts a subPath, which loses the socket when the agent restarts; "+
					"mount the whole volume", c.Name)
			}
		}
	}
	return mistakes
}

// maxAttributes bounds the attributes of a volume that are checked.
const maxAttributes = 10

// checkAttributes calls add for each attribute of a volume that is invalid or ignored.
func checkAttributes(attributes map[string]string, add func(format string, args ...any)) {
	_, hasFiles := attributes[Files]
	keys := slices.Sorted(maps.Keys(attributes))
	for _, key := range keys[:min(len(keys), maxAttributes)] {
		switch value := attributes[key]; {
		case key == Files:
			if err := CheckFormat(value); err != nil {
				add("%v", err)
			}
		case !hasFiles:
			add("attribute %.40q is ignored, and the volume has only the agent's socket; for files, set %s: %s",
				key, Files, PEM)
		case key != CRL:
			add("attribute %.40q is unknown and ignored; use only %s and %s", key, Files, CRL)
		case value != NoCRL:
			add("attribute %s is %.40q, which is ignored; remove it, or use %s to leave out crl.pem", CRL, value, NoCRL)
		}
	}
}

// postgresImage matches the images of PostgreSQL's server, such as docker.io/library/postgres:17.
var postgresImage = text.NewPattern(`(^|/)(postgres|postgresql|postgis|pgvector|timescaledb(-ha)?)([:@][^/]*)?$`)

// refusesOpenKey reports whether a container seems to give the key in dir to PostgreSQL, which refuses a key that
// others can read. That is so if its settings name the key as ssl_key_file. In a PostgreSQL image, it is also so if
// they name it as sslkey, or if the server runs and the settings name no key file at all.
func refusesOpenKey(c *corev1.Container, dir string) bool {
	words := slices.Concat(c.Command, c.Args)
	runsServer := len(words) == 0 || strings.HasPrefix(words[0], "-") || path.Base(words[0]) == "postgres"
	for _, e := range c.Env {
		words = append(words, e.Name+"="+e.Value)
	}
	settings := strings.Join(words, " ")
	setsToKey := func(setting string) bool {
		key := regexp.QuoteMeta(path.Join(dir, "svid_key.pem"))
		found, _ := regexp.MatchString(`(?i)`+setting+`[ ='"]+`+key, settings)
		return found
	}
	namesNoKey := !strings.Contains(settings, "key_file") && !strings.Contains(settings, "key-file")
	return setsToKey("ssl[_-]key[_-]file") ||
		(postgresImage.MatchString(c.Image) && (setsToKey("sslkey") || (runsServer && namesNoKey)))
}
