package policy

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy/linkerd"
)

func convertCommand() *cobra.Command {
	f := new(SourceFlags)
	var format string
	cmd := &cobra.Command{
		Use: "convert FILE|DIR...", Short: "Convert Linkerd ServerAuthorizations to AuthorizationPolicies",
		Args: cobra.ArbitraryArgs,
		Long: "Prints the AuthorizationPolicy, MeshTLSAuthentication and NetworkAuthentication objects that grant what\n" +
			"each ServerAuthorization does. Apply them, then delete the original. Include the Servers that selectors\n" +
			"match, and existing objects whose names the new ones must avoid.\n" +
			"\n" +
			"A ServerAuthorization without networks means the cluster networks, which come from --linkerd-config or\n" +
			"the server. Exits with 1 if an object has no equivalent, such as one with unauthenticatedTLS.",
		Example: "  chancery policy convert policies/ > converted.yaml",
		RunE: func(cmd *cobra.Command, args []string) error {
			f.Files = append(f.Files, args...)
			return cli.Prefix("policy convert", convert(cmd, f, format))
		},
	}
	f.Add(cmd)
	cmd.Flags().StringVarP(&format, "output", "o", "yaml", "output format: yaml or json")
	return cmd
}

func convert(cmd *cobra.Command, f *SourceFlags, format string) error {
	if err := process.CheckFormat(format, "yaml", "json"); err != nil {
		return err
	}
	in, err := f.loadValid(cmd.Context())
	if err != nil {
		return err
	}
	all := in.settings.Parser().LinkerdSettings().Convert(in.policies.objects)
	if len(all) == 0 && !f.AllowEmpty {
		return errors.New("no ServerAuthorization found; use --allow-empty to accept that")
	}
	stderr := Printer{Out: cmd.ErrOrStderr()}
	manifests := []linkerd.Manifest{}
	left := 0 // objects that were not converted
	for _, note := range in.remarks.notes {
		stderr.Line("note: %s", note)
	}
	// Even a server's defaults may be wrong, because Linkerd's proxies keep the networks of their own installation.
	defaults := linkerd.Defaults().ClusterNetworks
	hasDefaultNetworks := in.settings.Linkerd == nil || slices.Equal(in.settings.Linkerd.ClusterNetworks, defaults)
	for _, c := range all {
		manifests = append(manifests, c.Manifests...)
		if c.Err != nil {
			left++
			stderr.Line("error: %s was not converted: %v", c.From, c.Err)
			continue
		}
		if c.BySelector {
			stderr.Line("note: %s has a selector, and its replacement covers only the Servers that match now", c.From)
		}
		if c.ClusterNetworks && hasDefaultNetworks {
			stderr.Line("note: %s is limited to the default cluster networks; if yours differ, use --linkerd-config",
				c.From)
		}
	}
	if err := writeManifests(cmd.OutOrStdout(), manifests, format); err != nil || left == 0 {
		return err
	}
	err = fmt.Errorf("%d of %s not converted", left,
		text.Phrase(len(all), "ServerAuthorization was", "ServerAuthorizations were"))
	return &cli.ExitError{Code: failed, Err: err}
}

func writeManifests(out io.Writer, all []linkerd.Manifest, format string) error {
	if format == "json" {
		return process.WriteJSON(out, struct {
			APIVersion string             `json:"apiVersion"`
			Kind       string             `json:"kind"`
			Items      []linkerd.Manifest `json:"items"`
		}{"v1", "List", all})
	}
	for _, m := range all {
		text, err := yaml.Marshal(m)
		if err == nil {
			_, err = fmt.Fprintf(out, "---\n%s", text)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
