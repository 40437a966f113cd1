package grpcapi

import (
	"fmt"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server/internal/users"
)

func (s *Server) userMethods() []method {
	type options = rpcpb.UserRequest_Options
	newMethod := func(name string, serve func(*call) error) method {
		return method{service: "event_store.client.users.Users", name: name, serve: onlyFor(anyLogin, serve)}
	}

	// change builds a method that modifies a user. Package users checks that the caller is an administrator.
	change := func(name string, do func(*call, *options) users.Result) method {
		return newMethod(name, unary(func(c *call, m *rpcpb.UserRequest) (*rpcpb.Empty, error) {
			if m.GetOptions() == nil {
				return nil, errOptionsMissing
			}
			result := do(c, m.GetOptions())
			return &rpcpb.Empty{}, userError(m.GetOptions().GetLogin(), result)
		}))
	}

	return []method{
		change("Create", func(c *call, o *options) users.Result {
			return s.Users.Create(c.user, o.GetLogin(), o.GetFullName(), o.GetPassword(), o.GetGroups())
		}),
		change("Update", func(c *call, o *options) users.Result {
			return s.Users.Update(c.user, o.GetLogin(), o.GetFullName(), o.GetGroups())
		}),
		change("Delete", func(c *call, o *options) users.Result { return s.Users.Remove(c.user, o.GetLogin()) }),
		change("Disable", func(c *call, o *options) users.Result { return s.Users.Disable(c.user, o.GetLogin()) }),
		change("Enable", func(c *call, o *options) users.Result { return s.Users.Enable(c.user, o.GetLogin()) }),
		newMethod("Details", (*call).userDetails),
		newMethod("ChangePassword", unary((*call).changePassword)),
		change("ResetPassword", func(c *call, o *options) users.Result {
			return s.Users.ResetPassword(c.user, o.GetLogin(), o.GetPassword())
		}),
	}
}

func (c *call) changePassword(m *rpcpb.PasswordChange) (*rpcpb.Empty, error) {
	o := m.GetOptions()
	if o == nil {
		return nil, errOptionsMissing
	}
	result := c.Users.ChangePassword(o.GetLogin(), o.GetCurrent(), o.GetPassword())
	return &rpcpb.Empty{}, userError(o.GetLogin(), result)
}

// userDetails sends the details of the requested user, or of all users if the request has no login name.
func (c *call) userDetails() error {
	var request rpcpb.UserRequest
	if err := c.receiveOne(&request); err != nil {
		return err
	}

	login := request.GetOptions().GetLogin()
	found := make([]users.Details, 1)
	var result users.Result
	if login == "" {
		found, result = c.Users.List()
	} else {
		found[0], result = c.Users.Get(login)
	}
	if err := userError(login, result); err != nil {
		return err
	}

	for i := range found {
		u := &found[i]
		err := c.queue(&rpcpb.UserReply{User: &rpcpb.UserReply_User{
			Login: u.Login, FullName: u.FullName, Groups: u.Groups, Disabled: u.Disabled,
			Updated: &rpcpb.UserReply_Ticks{Ticks: ticksSince1970(u.Updated)},
		}})
		if err != nil {
			return err
		}
	}
	return nil
}

// userError converts a result of the user service to a gRPC status. It returns nil on success.
func userError(login string, result users.Result) error {
	switch result {
	case users.Success:
		return nil
	case users.Unauthorized:
		return errDenied
	case users.NotFound:
		return rpc.NewStatus(rpc.NotFound, fmt.Sprintf("User '%s' is not found.", login), exception, "user-not-found", "login-name", login)
	case users.Conflict:
		return rpc.NewStatus(rpc.AlreadyExists, fmt.Sprintf("User '%s' already exists.", login), exception, "user-conflict", "login-name", login)
	case users.TryAgain:
		return rpc.NewStatus(rpc.DeadlineExceeded, fmt.Sprintf("User '%s' was changed by another request. Try again.", login))
	default:
		return rpc.NewStatus(rpc.Unknown, fmt.Sprintf("User '%s' could not be read or stored.", login))
	}
}
