package svid

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
)

// maxTokenInput limits standard input. The agent has a lower limit for the token itself.
const maxTokenInput = 1 << 20

// jwtJSON is one JWT-SVID in JSON.
type jwtJSON struct {
	SPIFFEID string         `json:"spiffeId"`
	Hint     string         `json:"hint,omitempty"`
	Token    string         `json:"token,omitempty"`
	Expires  time.Time      `json:"expires"`
	Claims   map[string]any `json:"claims"`
}

// addJWT adds --jwt to `svid fetch` and `svid watch`, and the command `svid validate`.
func (f *flags) addJWT(parent, fetch, watch *cobra.Command) {
	var jwt bool
	var audiences []string
	fetch.Flags().BoolVar(&jwt, "jwt", false,
		"print or write a JWT-SVID instead; -o json prints one for each identity, with its claims")
	watch.Flags().BoolVar(&jwt, "jwt", false, "keep a JWT-SVID in the directory of --write instead")
	for _, sub := range []*cobra.Command{fetch, watch} {
		sub.Flags().StringArrayVar(&audiences, "audience", nil, "audience of the JWT-SVID; can be repeated")
		checkX509 := sub.PreRunE
		runX509 := sub.RunE
		sub.PreRunE = func(cmd *cobra.Command, args []string) error {
			if err := f.checkJWT(cmd, jwt, audiences); err != nil {
				return err
			}
			return checkX509(cmd, args)
		}
		sub.RunE = func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			out := cmd.OutOrStdout()
			stderr := cmd.ErrOrStderr()
			switch {
			case !jwt:
				return runX509(cmd, args)
			case sub == watch:
				return process.Ended(ctx, f.watchJWT(ctx, out, stderr, audiences))
			case f.write != "":
				return f.writeJWT(ctx, out, stderr, audiences)
			}
			return f.fetchJWT(ctx, out, audiences)
		}
	}

	validate := &cobra.Command{
		Use: "validate --audience A", Short: "Validate a JWT-SVID from standard input, and print its SPIFFE ID",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 { // not quoted, as it is probably the token
				return errors.New("svid validate takes no arguments; pass the token on standard input")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.validateJWT(cmd.Context(), cmd.InOrStdin(), cmd.OutOrStdout(), audiences)
		},
	}
	validate.Flags().AddFlag(fetch.Flags().Lookup("socket"))
	validate.Flags().StringArrayVar(&audiences, "audience", nil, "audience that the token must have (required)")
	cli.AddFormat(validate, &f.format)
	parent.AddCommand(validate)
}

func (f *flags) checkJWT(cmd *cobra.Command, jwt bool, audiences []string) error {
	switch {
	case !jwt && len(audiences) > 0:
		return errors.New("--audience requires --jwt")
	case !jwt:
		return nil
	case len(audiences) == 0 || slices.Contains(audiences, ""):
		return errors.New("--jwt requires a nonempty --audience, which names the service that will receive the token")
	case cmd.Flags().Changed("format"):
		return errors.New("--jwt cannot be combined with --format, which is for X.509-SVIDs")
	case cmd.Flags().Changed("probe"):
		return errors.New("--jwt cannot be combined with --probe, which is for X.509-SVIDs")
	case f.write == "" && (f.federated || cmd.Name() == "watch"):
		return errors.New("--jwt needs --write with `svid watch` and with --federated")
	}
	return process.CheckFormat(f.format, "text", "json")
}

// selectJWTs returns the unexpired tokens that match --id and --hint; at least one.
func (f *flags) selectJWTs(ctx context.Context, audiences []string) ([]jwtJSON, error) {
	params := jwtsvid.Params{Audience: audiences[0], ExtraAudiences: audiences[1:]}
	params.Subject, _ = spiffeid.FromString(f.id) // a path is matched below
	var svids []*jwtsvid.SVID
	err := f.callJWT(ctx, func(ctx context.Context, c *workloadapi.Client) (err error) {
		svids, err = c.FetchJWTSVIDs(ctx, params)
		return err
	})
	if err != nil {
		return nil, err
	}
	var selected []jwtJSON
	for _, s := range svids {
		if (!strings.HasPrefix(f.id, "/") || s.ID.Path() == f.id) && (f.hint == "" || s.Hint == f.hint) {
			if !time.Now().Before(s.Expiry) { // go-spiffe accepts a token for another minute
				return nil, expiredError("JWT-SVID", s.ID, s.Expiry)
			}
			selected = append(selected, jwtJSON{s.ID.String(), s.Hint, s.Marshal(), s.Expiry.UTC(), s.Claims})
		}
	}
	if len(selected) == 0 {
		return nil, errors.New(
			"none of the caller's identities matches --id and --hint; `chancery svid fetch` lists them")
	}
	return selected, nil
}

func (f *flags) fetchJWT(ctx context.Context, out io.Writer, audiences []string) error {
	selected, err := f.selectJWTs(ctx, audiences)
	switch {
	case err != nil:
		return err
	case f.format == "json":
		return process.WriteJSON(out, map[string]any{"svids": selected})
	}
	_, err = fmt.Fprintln(out, selected[0].Token)
	return err
}

func (f *flags) validateJWT(ctx context.Context, in io.Reader, out io.Writer, audiences []string) error {
	if len(audiences) != 1 || audiences[0] == "" {
		return errors.New("svid validate requires exactly one --audience: the name of the validating service")
	}
	token, err := readToken(ctx, in)
	if err != nil {
		return err
	}
	var s *jwtsvid.SVID
	err = f.callJWT(ctx, func(ctx context.Context, c *workloadapi.Client) (err error) {
		s, err = c.ValidateJWTSVID(ctx, token, audiences[0])
		return err
	})
	switch {
	case err != nil:
		return err
	case f.format == "json":
		return process.WriteJSON(out, jwtJSON{SPIFFEID: s.ID.String(), Expires: s.Expiry.UTC(), Claims: s.Claims})
	}
	_, err = fmt.Fprintln(out, s.ID)
	return err
}

// readToken reads a token as people save or copy it: in UTF-8 or UTF-16, with white space, or with the scheme of an
// Authorization header.
func readToken(ctx context.Context, in io.Reader) (string, error) {
	data, err := cli.Interruptible(ctx, func() ([]byte, error) { return io.ReadAll(io.LimitReader(in, maxTokenInput+1)) })
	if err != nil {
		return "", fmt.Errorf("reading standard input: %w", err)
	}
	if len(data) > maxTokenInput {
		return "", fmt.Errorf("standard input has more than %d bytes; expected one JWT-SVID", maxTokenInput)
	}
	content, err := infile.Text(data)
	if err != nil {
		return "", fmt.Errorf("reading standard input: %w", err)
	}
	words := strings.Fields(content)
	if len(words) == 2 && strings.EqualFold(words[0], "Bearer") {
		words = words[1:]
	}
	if len(words) != 1 || strings.ContainsFunc(words[0], func(r rune) bool { return r < '!' || r > '~' }) {
		return "", errors.New("standard input must hold one JWT-SVID, as `chancery svid fetch --jwt` prints it")
	}
	return words[0], nil
}

// callJWT makes one call. The agent explains its own refusals, so only other errors get a remedy.
func (f *flags) callJWT(ctx context.Context, call func(context.Context, *workloadapi.Client) error) error {
	client, addr, err := f.connect(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	err = call(ctx, client)
	switch st := status.Convert(err); {
	case err == nil:
		return nil
	case st.Code() == codes.InvalidArgument:
		return errors.New(process.Printable(st.Message()))
	case st.Code() == codes.DeadlineExceeded:
		return fmt.Errorf("the agent on %s did not answer within %s; see its log", addr, fetchTimeout)
	// These come from the agent itself. gRPC's own errors with the same codes have the two prefixes.
	case st.Code() == codes.Unavailable && !strings.HasPrefix(st.Message(), "connection error"),
		st.Code() == codes.Unimplemented && !strings.HasPrefix(st.Message(), "unknown service"):
		return fmt.Errorf("querying the agent on %s: %s", addr, process.Printable(st.Message()))
	}
	return explain(addr, err)
}
