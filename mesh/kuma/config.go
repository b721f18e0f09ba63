package kuma

import (
	"cmp"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/mesh/registry"
)

// Modes.
const (
	Off     = "off"
	Report  = "report"
	Enforce = "enforce"
)

// Config is the server's config group mesh.kuma.
type Config struct {
	// Mode is off, report or enforce. With off, Kuma's objects are not read. With report, every client reaches every
	// external service, and `chancery mesh status` shows who would lose access. Default off.
	Mode Mode `json:"mode,omitempty"`
	// Mesh is the name of the Kuma mesh. Objects of other meshes are ignored. Default "default".
	Mesh string `json:"mesh,omitempty"`
	// Namespace is the only one whose MeshTrafficPermissions apply. Default kuma-system.
	Namespace string `json:"namespace,omitempty"`
	// Egress is the Service of the zone egress, as NAMESPACE/NAME. Its pods must run as the service account NAME.
	// Default: clients connect directly.
	Egress string `json:"egress,omitempty"`
}

// Mode says whether permissions are enforced.
type Mode string

// UnmarshalJSON also accepts false, which is how YAML 1.1 reads an unquoted off.
func (m *Mode) UnmarshalJSON(data []byte) error {
	switch text := strings.Trim(string(data), `"`); text {
	case "false":
		*m = Off
	case "null":
	default:
		*m = Mode(text)
	}
	return nil
}

// On reports whether Kuma's objects are read.
func (c Config) On() bool { return c.Mode == Report || c.Mode == Enforce }

// Check returns an error that starts with the invalid key.
func (c Config) Check() error {
	egress := c.EgressName()
	switch {
	case !c.On() && c.Mode != Off && c.Mode != "":
		return fmt.Errorf("mode: %.80q is invalid; use off, report or enforce", c.Mode)
	case !validName.MatchString(c.mesh()):
		return fmt.Errorf("mesh: %.80q is not a valid name", c.Mesh)
	case !isLabel(c.SystemNamespace()):
		return fmt.Errorf("namespace: %.80q is not a valid namespace", c.Namespace)
	case c.Egress != "" && !(isLabel(egress.Namespace) && isLabel(egress.Name)):
		return fmt.Errorf("egress: %.80q is invalid; use the NAMESPACE/NAME of a Service", c.Egress)
	}
	return nil
}

func isLabel(s string) bool { return len(validation.IsDNS1123Label(s)) == 0 }

// EgressName returns the name of the egress's Service.
func (c Config) EgressName() registry.Name {
	namespace, name, _ := strings.Cut(c.Egress, "/")
	return registry.Name{Namespace: namespace, Name: name}
}

func (c Config) mesh() string { return cmp.Or(c.Mesh, "default") }

// SystemNamespace returns the only namespace whose MeshTrafficPermissions apply.
func (c Config) SystemNamespace() string { return cmp.Or(c.Namespace, "kuma-system") }
