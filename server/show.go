package server

import (
	"context"
	"io"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/server/adminapi"
)

// Show prints the authorities, from the running server or else from the store.
func Show(ctx context.Context, t Target, format string, out io.Writer) error {
	var resp *chanceryv1.GetAuthoritiesResponse
	err := t.EitherWay(ctx, func() error {
		st, err := t.Settings.Storage.OpenState(ctx)
		if err != nil {
			return err
		}
		defer st.Store.Close()
		resp, err = adminapi.DescribeAuthority(st.Document)
		return err
	}, func(ctx context.Context, c chanceryv1.AdminClient) (err error) {
		resp, err = c.GetAuthorities(ctx, &chanceryv1.GetAuthoritiesRequest{})
		return err
	})
	if err != nil {
		return err
	}
	return adminapi.PrintAuthority(out, format, resp)
}
