package registration

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	pb "github.com/chancery-project/chancery/internal/api/registrationsv1"
	"github.com/chancery-project/chancery/internal/process"
)

// view is a registration in JSON output.
type view struct {
	ID        string    `json:"id"`
	SPIFFEID  string    `json:"spiffeId"`
	Machine   string    `json:"machine,omitempty"`
	Group     string    `json:"group,omitempty"`
	Selectors []string  `json:"selectors"`
	Hint      string    `json:"hint,omitempty"`
	Created   time.Time `json:"created"`
	Machines  uint32    `json:"machines"`
}

func viewOf(r *pb.RegistrationInfo) view {
	return view{
		r.GetId(), r.GetSpiffeId(), r.GetMachine(), r.GetGroup(), r.GetSelectors(), r.GetHint(),
		r.GetCreated().AsTime().Truncate(time.Second), r.GetMachines(),
	}
}

func (v view) target() string {
	if v.Group != "" {
		return "group " + v.Group
	}
	return "machine " + v.Machine
}

func (v view) selectors() string { return process.Printable(strings.Join(v.Selectors, " ")) }

func (v view) String() string {
	return fmt.Sprintf("%s for %s on %s", v.SPIFFEID, v.selectors(), v.target())
}

func printCreated(out io.Writer, format string, v view, existed bool) error {
	if format == "json" {
		return process.WriteJSON(out, struct {
			view
			Existed bool `json:"existed"`
		}{v, existed})
	}
	message := "Created registration %s: %s.\n"
	if existed {
		message = "Registration %s already exists: %s.\n"
	}
	_, err := fmt.Fprintf(out, message, v.ID, v)
	return err
}

func printDeleted(out io.Writer, format string, v view) error {
	if format == "json" {
		return process.WriteJSON(out, v)
	}
	_, err := fmt.Fprintf(out, "Deleted registration %s: %s.\n"+
		"SVIDs already issued stay valid until they expire; see `chancery revoke --help`.\n", v.ID, v)
	return err
}

func printList(out io.Writer, format string, all []*pb.RegistrationInfo) error {
	views := []view{}
	for _, r := range all {
		views = append(views, viewOf(r))
	}
	if format == "json" {
		return process.WriteJSON(out, map[string]any{"registrations": views})
	}
	if len(views) == 0 {
		_, err := fmt.Fprintln(out, "No registrations.")
		return err
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "REGISTRATION\tSPIFFE ID\tFOR\tMACHINES\tSELECTORS\tHINT")
	for _, v := range views {
		fmt.Fprintf(table, "%s\t%s\t%s\t%d\t%s\t%s\n", v.ID, v.SPIFFEID, v.target(), v.Machines, v.selectors(),
			process.Printable(v.Hint))
	}
	return table.Flush()
}
