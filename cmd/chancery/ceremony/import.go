package ceremony

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/cfssl"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/process"
)

// ImportCommand returns `chancery authority import-profile`.
func ImportCommand() *cobra.Command {
	var name, format string
	cmd := &cobra.Command{
		Use: "import-profile FILE", Short: "Convert cfssl signing profiles to server config profiles", Args: cli.OneArg,
		Long: "Reads the signing profiles in a cfssl config file and prints each as a profile for a server config. " +
			"If a setting\n" +
			"has no equivalent in Chancery, the command names it, gives the reason and prints no profiles.",
		RunE: func(cmd *cobra.Command, args []string) error {
			data, err := config.Read(args[0])
			if err != nil {
				return err
			}
			profiles, err := cfssl.Import(data, name)
			if err != nil {
				return fmt.Errorf("importing %s:\n%w", args[0], err)
			}
			if format == "json" {
				return process.WriteJSON(cmd.OutOrStdout(), profilesJSON(profiles))
			}
			return printProfiles(cmd.OutOrStdout(), args[0], profiles)
		},
	}
	cmd.Flags().StringVar(&name, "profile", "",
		"import only this profile; \"default\" is signing.default (default: all of signing.profiles)")
	cli.AddFormat(cmd, &format)
	return cmd
}

// profileJSON is one profile in the output of -o json.
type profileJSON struct {
	Name    string           `json:"name"`
	Profile ca.ProfileConfig `json:"profile"`
	Notes   []string         `json:"notes,omitempty"`
}

func profilesJSON(profiles []cfssl.Profile) []profileJSON {
	out := make([]profileJSON, len(profiles))
	for i, p := range profiles {
		out[i] = profileJSON{p.Name, p.Config, p.Notes}
	}
	return out
}

// printProfiles prints YAML documents, each of which holds what goes into a server's config.
func printProfiles(out io.Writer, file string, profiles []cfssl.Profile) error {
	for i, p := range profiles {
		if i > 0 {
			fmt.Fprintln(out, "---")
		}
		fmt.Fprintf(out, "# profile %s of %s\n", process.Printable(p.Name), process.Printable(file))
		for _, note := range p.Notes {
			fmt.Fprintf(out, "# %s\n", process.Printable(strings.ReplaceAll(note, "\n", " ")))
		}
		text, err := yaml.Marshal(map[string]ca.ProfileConfig{"profile": p.Config})
		if err != nil {
			return fmt.Errorf("printing profile %s: %w", p.Name, err)
		}
		if _, err := out.Write(text); err != nil {
			return err
		}
	}
	return nil
}
