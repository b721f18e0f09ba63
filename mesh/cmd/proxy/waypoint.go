package proxy

import (
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/template"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/inject"
)

//go:embed waypoint.yaml.tmpl
var waypointManifests string

func waypointCommand() *cobra.Command {
	var backends []string
	config := inject.Config{Requests: map[string]string{"cpu": "100m", "memory": "128Mi"}}
	cmd := &cobra.Command{
		Use: "waypoint NAMESPACE/NAME", Short: "Print the manifests of a waypoint behind ztunnel", Args: cli.OneArg,
		Long: "Prints a waypoint that enforces the policies of its namespace's Services, and policies that make their\n" +
			"pods admit only the waypoint. See docs/move-in/ztunnel.md#add-a-waypoint.",
		Example: "  chancery proxy waypoint shop/waypoint --backends app=cart --image IMAGE >waypoint.yaml",
		RunE: func(cmd *cobra.Command, args []string) error {
			return cli.Prefix("proxy waypoint", printWaypoint(cmd.OutOrStdout(), args[0], backends, config))
		},
	}
	f := cmd.Flags()
	f.StringArrayVar(&backends, "backends", nil, "KEY=VALUE,...: the labels of a Service's pods; required, and repeatable")
	f.StringVar(&config.Image, "image", "", "Chancery's image; required")
	f.StringVar(&config.ProxyImage, "proxy-image", inject.DefaultProxyImage, "a stock Envoy image")
	return cmd
}

func printWaypoint(out io.Writer, fullName string, backends []string, config inject.Config) error {
	namespace, name, _ := strings.Cut(fullName, "/")
	if len(validation.IsDNS1123Label(namespace))+len(validation.IsDNS1035Label(name)) > 0 {
		return fmt.Errorf("%.80q is not the NAMESPACE/NAME of a Service, such as shop/waypoint", fullName)
	}
	if len(backends) == 0 {
		return errors.New("--backends is missing; give the labels of the pods that must admit only the waypoint")
	}
	policies := map[string]labels.Set{}
	for _, text := range backends {
		set, err := labels.ConvertSelectorToLabelsMap(text)
		if err != nil || len(set) == 0 {
			return fmt.Errorf("--backends %.80q is not a list of labels, such as app=cart", text)
		}
		// With this hash in its names, a later call for other backends replaces no policy.
		policies[fmt.Sprintf("%.4x", sha256.Sum256([]byte(set.String())))] = set
	}
	injector, err := inject.New(config)
	if err != nil {
		return fmt.Errorf("--%w", err)
	}
	pod, err := yaml.Marshal(injector.WaypointPod(name))
	if err != nil {
		return err
	}
	return template.Must(template.New("").Parse(waypointManifests)).Execute(out, map[string]any{
		"Namespace": namespace, "Name": name, "Port": mesh.WaypointPort, "Backends": policies,
		"Pod": strings.ReplaceAll(strings.TrimSpace(string(pod)), "\n", "\n      "),
	})
}
