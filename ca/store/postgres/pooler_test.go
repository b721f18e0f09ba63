package postgres_test

import (
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/chancery-project/chancery/ca/store/postgres"
)

// A pooler refuses the startup parameters in its own words. The store must come back without them.
func TestAnyRefusalOfStartupParameters(t *testing.T) {
	for _, code := range []string{"0A000", "08P01", "XX000"} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				backend := pgproto3.NewBackend(conn, conn)
				message, _ := backend.ReceiveStartupMessage()
				answer := &pgproto3.ErrorResponse{Severity: "FATAL", Code: "3D000", Message: "the parameters were omitted"}
				if m, ok := message.(*pgproto3.StartupMessage); ok && m.Parameters["statement_timeout"] != "" {
					answer.Code = code
					answer.Message = "not here"
				}
				backend.Send(answer)
				backend.Flush()
				conn.Close()
			}
		}()
		_, err = postgres.Create(t.Context(), postgres.Config{URL: "postgres://u@" + l.Addr().String() + "/db?sslmode=disable"})
		if err == nil || !strings.Contains(err.Error(), "the parameters were omitted") {
			t.Errorf("%s: %v", code, err)
		}
	}
}
