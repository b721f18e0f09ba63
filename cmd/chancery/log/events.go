package log

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/adminapi/operator"
	"github.com/chancery-project/chancery/server/adminflags"
)

// eventNames are the values of --event.
var eventNames = []string{
	string(audit.Admin), string(audit.Denied), string(audit.Failed), string(audit.Intent), string(audit.Issued),
	string(audit.JWT), string(audit.Started), string(machine.EventEnrolling), string(machine.EventEnrolled),
	string(machine.EventPurging), string(machine.EventPurged),
}

func eventsCommand(extensions []server.Extension) *cobra.Command {
	var o adminflags.Options
	var since string
	q := new(adminv1.ListAuditRecordsRequest)
	cmd := o.AddTo(&cobra.Command{
		Use: "events -c FILE|--admin ADDRESS", Short: "Show recent records of the audit log", Args: cli.NoArgs,
		Long: "Prints the newest matching audit records, oldest first. `--event admin` shows who did what. It merges\n" +
			"the records of all replicas. If the server of -c is stopped, it reads that server's file.\n" +
			"\n" +
			"Exit code 2: a replica could not be asked, a log was too large, or part of one is gone (each is listed).",
		RunE: func(cmd *cobra.Command, _ []string) error {
			t, err := text.TimeOrAgo("--since", since, time.Now())
			if err = cmp.Or(err, checkEventQuery(q)); err != nil {
				return fmt.Errorf("log events: %w", err)
			}
			q.Since = timestamppb.New(t)
			found, err := readEvents(cmd.Context(), &o.Server, q, extensions)
			if err != nil {
				return fmt.Errorf("log events: %w", err)
			}
			return found.print(cmd.OutOrStdout(), cmd.ErrOrStderr(), o.Format, int(q.GetLimit()))
		},
	})
	cmd.Flags().StringVar(&since, "since", "1h",
		"only records since this time: RFC 3339, a date, or a duration ago such as 2h or 7d")
	cmd.Flags().StringSliceVar(&q.Events, "event", nil, "only these events: "+strings.Join(eventNames, ", "))
	cmd.Flags().StringVar(&q.Actor, "actor", "", "only records whose actor contains this text")
	cmd.Flags().Uint32Var(&q.Limit, "limit", 200, fmt.Sprintf("most records to print, up to %d", operator.MaxRecords))
	_ = cmd.RegisterFlagCompletionFunc("event", cobra.FixedCompletions(eventNames, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

func checkEventQuery(q *adminv1.ListAuditRecordsRequest) error {
	for _, name := range q.GetEvents() {
		if !slices.Contains(eventNames, name) {
			return fmt.Errorf("unknown --event %.60q; use %s", name, strings.Join(eventNames, ", "))
		}
	}
	if q.GetLimit() < 1 || q.GetLimit() > operator.MaxRecords {
		return fmt.Errorf("--limit %d is out of range (1-%d)", q.GetLimit(), operator.MaxRecords)
	}
	return nil
}

// event is a line of `log events -o json`.
type event struct {
	Replica string          `json:"replica"`
	Raw     json.RawMessage `json:"record"`

	record audit.Record
}

// events are the records of several audit logs.
type events struct {
	all     []event
	more    bool    // older matches were omitted
	missing []error // why some records could not be read
}

// readEvents asks every replica for its matching records. Without a running server, it reads the audit log that the
// config names.
func readEvents(
	ctx context.Context, selected *adminflags.Flags, q *adminv1.ListAuditRecordsRequest, extensions []server.Extension,
) (*events, error) {
	found := new(events)
	preferServer(ctx, selected, extensions)
	if selected.Socket != "" {
		all, err := dialReplicas(ctx, selected.Socket)
		if err != nil {
			return nil, err
		}
		defer all.close()
		unasked := all.each(ctx, "audit log", func(ctx context.Context, r *replica) error {
			resp, err := r.client.ListAuditRecords(ctx, q)
			return cmp.Or(err, found.add(r.GetReplica(), resp))
		})
		found.missing = append(found.missing, unasked...)
		return found, nil
	}
	settings, err := server.Load(selected.Config, extensions)
	if err != nil {
		return nil, err
	}
	resp, err := operator.ReadRecords(ctx, settings.AuditLog, q)
	if err != nil {
		return nil, err
	}
	if settings.Storage.Store().Shared() {
		if listed, err := (server.Target{Settings: settings}).ListedLogKeys(ctx); err != nil || len(listed) > 1 {
			found.missing = append(found.missing, errors.New(
				"the audit logs of other replicas were not read; ask a running server"))
		}
	}
	return found, found.add(settings.Storage.Store().Replica(), resp)
}

func (e *events) add(replica string, resp *adminv1.AuditRecords) error {
	for _, line := range resp.GetRecords() {
		one := event{Replica: replica, Raw: line}
		if err := json.Unmarshal(line, &one.record); err != nil {
			return fmt.Errorf("invalid audit record: %w", err)
		}
		e.all = append(e.all, one)
	}
	if why := resp.GetIncomplete(); why != "" {
		e.missing = append(e.missing, fmt.Errorf("replica %s: %s", replica, why))
	}
	e.more = e.more || resp.GetMore()
	return nil
}

func (e *events) print(out, notes io.Writer, format string, limit int) error {
	slices.SortStableFunc(e.all, func(a, b event) int { return a.record.Time.Compare(b.record.Time) })
	newest := e.all[max(0, len(e.all)-limit):]
	enc := json.NewEncoder(out)
	enc.SetEscapeHTML(false)
	for _, one := range newest {
		var err error
		if format == "json" {
			err = enc.Encode(one)
		} else {
			_, err = fmt.Fprintln(out, one.line())
		}
		if err != nil {
			return err
		}
	}
	if e.more || len(newest) < len(e.all) {
		fmt.Fprintf(notes, "chancery: log events: only the newest %s shown; raise --limit or filter them\n",
			text.Phrase(len(newest), "record is", "records are"))
	} else if len(newest) == 0 && len(e.missing) == 0 {
		fmt.Fprintln(notes, "chancery: log events: nothing found")
	}
	return incomplete(e.missing)
}

// line formats a record as its time, replica, event, actor and subject.
func (e *event) line() string {
	r := &e.record
	by := &e.record.Requester
	pod := by.Pod
	if pod != "" && by.Namespace != "" {
		pod = by.Namespace + "/" + pod
	}
	words := []string{
		text.Time(r.Time), e.Replica, fmt.Sprintf("%-7s", r.Event),
		cmp.Or(r.Actor, by.User, pod, by.SPIFFEID, by.Remote, "-"), r.Serial, r.SPIFFEID, r.Reason, r.Detail,
	}
	if slices.Contains([]string{audit.OutcomeSucceeded, audit.OutcomeFailed, audit.OutcomeUnknown}, r.Outcome) {
		words = append(words, "["+strings.Join(strings.Fields(r.Action+" "+r.Target), " ")+": "+r.Outcome+"]")
	}
	return process.Printable(strings.Join(slices.DeleteFunc(words, func(w string) bool { return w == "" }), "  "))
}
