// Package unary describes gRPC methods without generated code, because generated code for chief_of_state.v1 would
// register names that the program may already have registered.
package unary

import (
	"context"

	"google.golang.org/grpc"
)

// Method turns the function do into a unary gRPC method. Errors from do should carry a gRPC status.
func Method[Q any, R any](service, name string, do func(context.Context, *Q) (R, error)) grpc.MethodDesc {
	handle := func(ctx context.Context, in any) (any, error) {
		out, err := do(ctx, in.(*Q)) //nolint:forcetypeassert // the function below passes a *Q
		if err != nil {
			return nil, err
		}
		return out, nil
	}

	return grpc.MethodDesc{MethodName: name, Handler: func(server any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		in := new(Q)
		if err := decode(in); err != nil {
			return nil, err
		}
		if intercept == nil {
			return handle(ctx, in)
		}
		return intercept(ctx, in, &grpc.UnaryServerInfo{Server: server, FullMethod: "/" + service + "/" + name}, handle)
	}}
}
