package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/internal/unary"
	"github.com/goeventstore/eventstore/internal/base/newfile"
	"github.com/goeventstore/eventstore/server"
)

// folderService is the name of the gRPC service that backs up and scavenges the embedded database. Only the commands
// "chief backup" and "chief scavenge" call it.
//
// Both methods take an empty request. Backup replies with a stream of BytesValue chunks. Scavenge replies with the
// number of removed bytes as an Int64Value.
const folderService = "goeventstore.chief.v1.FolderService"

const folderServiceAdvice = "Start chief serve with --db and CHIEF_MANAGER_ADDRESS, and pass that address with --address"

func registerFolderService(s grpc.ServiceRegistrar, embedded *server.Server, client *eventstore.Client, log *slog.Logger) {
	scavenge := func(ctx context.Context, _ *emptypb.Empty) (*wrapperspb.Int64Value, error) {
		result, err := client.Scavenge(ctx)
		if err != nil {
			return nil, status.Error(codes.FailedPrecondition, err.Error())
		}
		log.LogAttrs(ctx, slog.LevelInfo, "database scavenged", slog.Int64("removed_bytes", result.Saved))
		return wrapperspb.Int64(result.Saved), nil
	}

	backup := func(_ any, stream grpc.ServerStream) error {
		if err := stream.RecvMsg(new(emptypb.Empty)); err != nil {
			return err
		}
		if err := embedded.Backup(stream.Context(), backupSender{stream}); err != nil {
			return status.Error(codes.Aborted, err.Error())
		}
		log.LogAttrs(stream.Context(), slog.LevelInfo, "backup sent")
		return nil
	}

	s.RegisterService(&grpc.ServiceDesc{
		ServiceName: folderService,
		Methods:     []grpc.MethodDesc{unary.Method(folderService, "Scavenge", scavenge)},
		Streams:     []grpc.StreamDesc{{StreamName: "Backup", ServerStreams: true, Handler: backup}},
	}, nil)
}

type backupSender struct{ stream grpc.ServerStream }

// Write implements io.Writer.
func (s backupSender) Write(p []byte) (n int, err error) {
	for part := range slices.Chunk(p, 1<<20) {
		// Send a copy, because gRPC may still use the message after the caller has reused p.
		if err := s.stream.SendMsg(wrapperspb.Bytes(slices.Clone(part))); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// backupCommand implements chief backup.
type backupCommand struct {
	managerFlags
	File string `arg:"" help:"File to write the backup to, which must not exist yet, or - for standard output."`
}

// Run saves a backup to a file or to standard output. The file appears under its name only once it is complete and
// synced to disk.
func (b *backupCommand) Run(ctx context.Context, p process) error {
	if b.File == "-" {
		return b.receive(ctx, p.out)
	}
	return newfile.Write(b.File, func(w *os.File) error { return b.receive(ctx, w) })
}

// receive downloads a backup from the running server into w. It returns nil only if the whole backup was written.
func (b *backupCommand) receive(ctx context.Context, w io.Writer) error {
	return b.withConn(ctx, folderServiceAdvice, func(conn *grpc.ClientConn) error {
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/"+folderService+"/Backup")
		if err != nil {
			return err
		}
		_ = stream.SendMsg(new(emptypb.Empty)) // if sending fails, RecvMsg reports the error

		for {
			var part wrapperspb.BytesValue
			if err := stream.RecvMsg(&part); errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
			if _, err := w.Write(part.GetValue()); err != nil {
				return err
			}
		}
	})
}

// scavengeCommand implements chief scavenge.
type scavengeCommand struct{ managerFlags }

// Run asks the server to scavenge, waits until it has finished, and prints the number of bytes removed.
func (s *scavengeCommand) Run(ctx context.Context, p process) error {
	return s.withConn(ctx, folderServiceAdvice, func(conn *grpc.ClientConn) error {
		var removed wrapperspb.Int64Value
		if err := conn.Invoke(ctx, "/"+folderService+"/Scavenge", new(emptypb.Empty), &removed); err != nil {
			return err
		}
		_, err := fmt.Fprintf(p.out, "removed bytes: %d\n", removed.GetValue())
		return err
	})
}
