package server

import (
	"context"
	"crypto/x509"
	"log/slog"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust/pki"
)

// RequestIssuer creates a CSR for the next issuer, through the running server or directly in the state. The root may
// name one root of a rotation; see authority.Requests.ForAdmin.
func RequestIssuer(ctx context.Context, t Target, root string, fresh bool) (der []byte, err error) {
	err = t.eitherWay(ctx, sources.KeyTimeout, func() error {
		return withAuthority(ctx, t.Settings, "RequestIssuer", func(ctx context.Context, c authority.Config) error {
			der, err = authority.Request(ctx, c, process.OwnUser(), root, fresh)
			return err
		})
	}, func(ctx context.Context, c chanceryv1.AdminClient) error {
		resp, err := c.RequestIssuer(ctx, &chanceryv1.RequestIssuerRequest{Fresh: fresh, Root: root})
		der = resp.GetRequest()
		return err
	})
	return der, err
}

// ImportIssuer imports a signed issuer, through the running server or directly into the state.
func ImportIssuer(
	ctx context.Context, t Target, chain []*x509.Certificate,
) (resp *chanceryv1.ImportIssuerResponse, err error) {
	req := new(chanceryv1.ImportIssuerRequest)
	req.Certificates = pki.DER(chain)
	err = t.EitherWay(ctx, func() error {
		return withAuthority(ctx, t.Settings, "ImportIssuer", func(ctx context.Context, c authority.Config) error {
			if err := authority.Import(ctx, c, process.OwnUser(), chain); err != nil {
				return err
			}
			state, err := t.Settings.Storage.loadState(ctx, c.Store)
			if err == nil {
				resp = &chanceryv1.ImportIssuerResponse{Rotation: adminapi.AwaitedBy(state.Document, chain[0])}
			}
			return err
		})
	}, func(ctx context.Context, c chanceryv1.AdminClient) (err error) {
		resp, err = c.ImportIssuer(ctx, req)
		return err
	})
	return resp, err
}

// withAuthority calls f with everything needed to change the authority document while no server is running.
func withAuthority(
	ctx context.Context, s *Settings, action string, f func(context.Context, authority.Config) error,
) error {
	logger := slog.New(slog.DiscardHandler)
	st, err := s.Storage.store.Open(ctx, logger)
	if err != nil {
		return s.Storage.explainStore(err)
	}
	defer st.Close()
	sealer, err := keys.LoadSealer(s.State.SealingKey)
	if err != nil {
		return err
	}
	log, err := s.Storage.OpenAuditLog()
	if err != nil {
		return err
	}
	defer log.Close()
	issuanceLog, listed, err := OpenIssuanceLog(s.IssuanceLog, log, logger)
	if err != nil {
		return err
	}
	if issuanceLog != nil {
		defer issuanceLog.Close()
		defer log.Close() // before the issuance log
	}
	keyStore, err := s.Sources.OpenKeys(ctx, sealer, logger)
	if err != nil {
		return s.configError(err)
	}
	if keyStore != nil {
		defer keyStore.Close()
	}
	c := s.authorityConfig(st, sealer, log, logger)
	c.Keys = keyStore
	c.IssuanceLog = listed
	return access.Perform(ctx, action, "", "", func(ctx context.Context) error { return f(ctx, c) })
}
