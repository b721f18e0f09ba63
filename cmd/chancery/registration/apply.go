package registration

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/regfile"
	"github.com/chancery-project/chancery/server/adminflags"
)

// applyFlags holds the flags of `registration apply`.
type applyFlags struct {
	adminflags.Options
	files, parents, prefixes []string
	dryRun, prune, skip      bool
}

func applyCommand() *cobra.Command {
	a := new(applyFlags)
	cmd := a.AddTo(&cobra.Command{
		Use:   "apply -f FILE|DIR -c FILE|--admin ADDRESS",
		Short: "Create and update registrations from a file", Args: cli.NoArgs,
		Long: "Makes all changes that a YAML or JSON file needs, or none. The file lists registrations, or is the " +
			"output of\n`spire-server entry show -output json`, or a file for `spire-server entry create -data`. " +
			"Changed\nregistrations keep their place in the order.",
		Example: "  chancery registration apply -f registrations.yaml --prune --dry-run -c server.yaml",
		RunE:    func(cmd *cobra.Command, _ []string) error { return a.run(cmd) },
	})
	flags := cmd.Flags()
	flags.StringArrayVarP(&a.files, "file", "f", nil,
		"file with registrations, directory tree of such .yaml, .yml and .json files, or - for standard input (repeatable)")
	flags.BoolVar(&a.dryRun, "dry-run", false, "show the changes without making them")
	flags.BoolVar(&a.prune, "prune", false, "delete every registration that is not in the files")
	flags.StringArrayVar(&a.prefixes, "prefix", nil, "prune only the IDs at or below this path, such as /shop (repeatable)")
	flags.BoolVar(&a.skip, "skip-unsupported", false, "leave out the entries of SPIRE's that cannot be carried over")
	flags.StringArrayVar(&a.parents, "parent", nil,
		"target for a parent ID of SPIRE's, as ID=machine:NAME or ID=group:NAME (repeatable)")
	return cmd
}

func (a *applyFlags) run(cmd *cobra.Command) error {
	if len(a.files) == 0 {
		return errors.New("registration apply: specify -f FILE")
	}
	parents, err := regfile.ParseParents(a.parents)
	if err != nil {
		return fmt.Errorf("registration apply: --parent: %w", err)
	}
	// Prune covers all registrations. With --prefix, only PrunePrefixes is set.
	q := &adminv1.ApplyRegistrationsRequest{Prune: a.prune && len(a.prefixes) == 0, DryRun: a.dryRun}
	for _, prefix := range a.prefixes {
		path := strings.TrimSuffix(prefix, "/")
		if !a.prune {
			return errors.New("registration apply: --prefix needs --prune")
		} else if !strings.HasPrefix(path, "/") || client.CheckID(path) != nil {
			return fmt.Errorf("registration apply: --prefix %.80q is not a path such as /shop", prefix)
		}
		q.PrunePrefixes = append(q.PrunePrefixes, path)
	}
	a.files, err = expand(a.files)
	if err != nil {
		return fmt.Errorf("registration apply: %w", err)
	}
	f, err := a.read(cmd.InOrStdin(), parents)
	if _, unreadable := errors.AsType[*fs.PathError](err); unreadable {
		return fmt.Errorf("registration apply: %w", err)
	}
	if err == nil {
		warn(cmd, f.Notes...)
		for _, why := range f.Unsupported {
			warn(cmd, "cannot carry over "+why)
		}
		q.Entries, err = adminv1.PackEntries(f.Entries)
	}
	if err == nil && len(f.Unsupported) > 0 && !a.skip {
		q.Unsupported = true
		err = fmt.Errorf("%d of SPIRE's entries cannot be carried over, such as %s. Nothing was "+
			"changed; --skip-unsupported applies the others", len(f.Unsupported), f.Unsupported[0])
	}
	if err != nil {
		return a.refuse(cmd, q.Unsupported, err)
	}
	resp, err := call(cmd, &a.Options, q, adminv1.RegistrationsClient.ApplyRegistrations)
	if err != nil {
		return err
	}
	return a.print(cmd, resp, f)
}

// refuse returns the error for a file that cannot be applied, and sends that error to the server for its audit log. The
// error names the cause even if no server answers.
func (a *applyFlags) refuse(cmd *cobra.Command, unsupported bool, cause error) error {
	problem := process.Printable(text.Shorten(cause.Error(), 2000))
	_, err := call(cmd, &a.Options, &adminv1.ApplyRegistrationsRequest{FileError: problem, Unsupported: unsupported},
		adminv1.RegistrationsClient.ApplyRegistrations)
	if err != nil && strings.Contains(err.Error(), problem) { // the server's error repeats the cause
		return err
	}
	return errors.Join(fmt.Errorf("registration apply: %s", problem), err)
}

// applied is the JSON output of `registration apply`.
type applied struct {
	DryRun      bool               `json:"dryRun"`
	Created     []registrationJSON `json:"created"`
	Updated     []updated          `json:"updated"`
	Deleted     []registrationJSON `json:"deleted"`
	Unchanged   uint32             `json:"unchanged"`
	Unlisted    uint32             `json:"unlisted"`
	Notes       []string           `json:"notes,omitempty"`
	Unsupported []string           `json:"unsupported,omitempty"`
}

type updated struct {
	Before registrationJSON `json:"before"`
	After  registrationJSON `json:"after"`
}

func (a *applyFlags) print(cmd *cobra.Command, resp *adminv1.ApplyRegistrationsResponse, f *regfile.File) error {
	result := applied{
		a.dryRun, []registrationJSON{}, []updated{}, []registrationJSON{}, resp.GetUnchanged(), resp.GetUnlisted(),
		f.Notes, f.Unsupported,
	}
	var out bytes.Buffer
	warned := map[string]bool{}
	for _, c := range resp.GetChanges() {
		before := jsonOf(c.GetBefore())
		after := jsonOf(c.GetAfter())
		switch {
		case c.GetAfter() == nil:
			result.Deleted = append(result.Deleted, before)
			fmt.Fprintf(&out, "delete %s: %s\n", before.ID, before)
			continue
		case c.GetBefore() == nil:
			result.Created = append(result.Created, after)
			fmt.Fprintf(&out, "create %s: %s\n", after.ID, after)
		default:
			result.Updated = append(result.Updated, updated{before, after})
			fmt.Fprintf(&out, "update %s: %s\n   was %s: %s\n", after.ID, after, before.ID, before)
		}
		for _, w := range append(c.GetWarnings(), unmatched(after)...) {
			if !warned[w] {
				warned[w] = true
				warn(cmd, w)
			}
		}
	}
	if a.Format == "json" {
		return process.WriteJSON(cmd.OutOrStdout(), result)
	}
	summary := "%d created, %d updated, %d deleted, %d unchanged.\n"
	if a.dryRun {
		summary = "Dry run: %d to create, %d to update, %d to delete, %d unchanged.\n"
	}
	fmt.Fprintf(&out, summary, len(result.Created), len(result.Updated), len(result.Deleted), result.Unchanged)
	if result.Unlisted > 0 && !a.prune {
		fmt.Fprintf(&out, "Not in the file: %d, which --prune deletes.\n", result.Unlisted)
	}
	_, err := out.WriteTo(cmd.OutOrStdout())
	return err
}
