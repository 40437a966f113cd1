package main

import (
	"bufio"
	"bytes"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chieftest"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/chief/examples/bank/bankpb"
	"github.com/goeventstore/eventstore/chief/examples/bank/rules"
	"github.com/goeventstore/eventstore/internal/testkit/npm"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// onEachHandler runs a test with the rules in Go, and with those in JavaScript at the address.
func onEachHandler(t *testing.T, test func(t *testing.T, address string)) {
	t.Helper()
	t.Run("Go", func(t *testing.T) { test(t, "") })
	t.Run("JavaScript", func(t *testing.T) {
		cmd := npm.Command(t, t.Context(), "node/handler.js", "0")
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		out, err := cmd.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		stop := func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		}
		t.Cleanup(stop)
		address, err := bufio.NewReader(out).ReadString('\n')
		if err != nil {
			stop()
			t.Fatalf("node has ended: %s", &stderr)
		}
		test(t, strings.TrimSpace(address))
	})
}

func TestProgram(t *testing.T) {
	onEachHandler(t, func(t *testing.T, address string) {
		var out bytes.Buffer
		require.NoError(t, run(t.Context(), &out, address))
		require.Equal(t, `OpenAccount: the account needs an owner
  the wrong field is owner
OpenAccount: Ada has 500 cents after event 1
CreditAccount: Ada has 750 cents after event 2
DebitAccount: insufficient funds
  the wrong field is amount
GetAccount: Ada has 750 cents after event 2
`, out.String())
	})
}

func TestRules(t *testing.T) {
	onEachHandler(t, func(t *testing.T, address string) {
		writer := chief.Writer(rules.Writer)
		if address != "" {
			conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
			require.NoError(t, err)
			t.Cleanup(func() { _ = conn.Close() })
			writer = chief.RemoteWriter(conn)
		}
		accounts := chieftyped.NewClient[*bankpb.BankAccount](chieftest.Run(t, chief.Config{Writer: writer, Timeout: time.Minute}))
		refused := func(code codes.Code, text string) *status.Status { return status.New(code, text) }
		wrong := func(field, text string) *status.Status {
			s, err := status.New(codes.InvalidArgument, text).WithDetails(&errdetails.BadRequest{
				FieldViolations: []*errdetails.BadRequest_FieldViolation{{Field: field, Description: text}},
			})
			require.NoError(t, err)
			return s
		}
		var balance int64
		var revision uint32
		for i, c := range []struct {
			command proto.Message
			change  int64 // of the balance, without an error
			err     *status.Status
		}{
			{command: &bankpb.GetAccount{}},
			{command: &bankpb.CreditAccount{Amount: 1}, err: refused(codes.NotFound, "account not found")},
			{command: &bankpb.DebitAccount{Amount: 1}, err: refused(codes.NotFound, "account not found")},
			{command: &bankpb.OpenAccount{Balance: 1}, err: wrong("owner", "the account needs an owner")},
			{command: &bankpb.OpenAccount{Owner: "Ada", Balance: -1}, err: wrong("balance", "the balance must not be negative")},
			{command: &bankpb.OpenAccount{Owner: "Ada", Balance: 5_000_000_000}, change: 5_000_000_000},
			{command: &bankpb.OpenAccount{Owner: "Ada"}, err: refused(codes.AlreadyExists, "the account exists already")},
			{command: &bankpb.CreditAccount{Amount: 7}, change: 7},
			{command: &bankpb.CreditAccount{}},
			{command: &bankpb.CreditAccount{Amount: -1}, err: wrong("amount", "the amount must not be negative")},
			{command: &bankpb.CreditAccount{Amount: math.MaxInt64}, err: wrong("amount", "the balance would be too large")},
			{command: &bankpb.DebitAccount{Amount: 5_000_000_008}, err: wrong("amount", "insufficient funds")},
			{command: &bankpb.DebitAccount{Amount: -1}, err: wrong("amount", "the amount must not be negative")},
			{command: &bankpb.DebitAccount{Amount: 5_000_000_007}, change: -5_000_000_007},
			{command: &bankpb.DebitAccount{}},
			{command: &bankpb.GetAccount{}},
			{command: &bankpb.AccountOpened{}, err: refused(codes.InvalidArgument, "unknown message goeventstore.examples.bank.v1.AccountOpened")},
			{command: durationpb.New(1), err: refused(codes.InvalidArgument, "unknown message google.protobuf.Duration")},
		} {
			account, meta, err := accounts.ProcessCommand(t.Context(), "7", c.command)
			if c.err != nil {
				require.True(t, proto.Equal(c.err.Proto(), status.Convert(err).Proto()), "%d: %v", i, err)
				account, meta, err = accounts.GetState(t.Context(), "7")
			}
			require.NoError(t, err, i)
			if balance += c.change; c.change != 0 {
				revision++
			}
			require.Equal(t, revision, meta.GetRevisionNumber(), i)
			want := &bankpb.BankAccount{}
			if revision > 0 {
				want = &bankpb.BankAccount{AccountId: "7", AccountBalance: balance, AccountOwner: "Ada"}
			}
			require.True(t, proto.Equal(want, account), "%d: %v", i, account)
		}
	})
}
