// The write handler of the bank in JavaScript. It has the same rules as ../rules/rules.go.
//
//   npm ci
//   node handler.js 50051
'use strict';

const path = require('node:path');
const grpc = require('@grpc/grpc-js');
const loader = require('@grpc/proto-loader');

// The first file is the interface that Chief of State has published for write handlers.
const definition = loader.loadSync([
  path.join(__dirname, '../../../internal/cospb/chief_of_state.proto'),
  path.join(__dirname, '../bankpb/bank.proto'),
  path.join(__dirname, 'errors.proto'),
], {
  defaults: true,
  longs: Number,
  json: true, // a message of the type Any is an object with the name of its type in '@type'
});
const { WriteSideHandlerService } = grpc.loadPackageDefinition(definition).chief_of_state.v1;

const prefix = 'type.googleapis.com/goeventstore.examples.bank.v1.';

const commands = {
  OpenAccount({ owner, balance }, account, revision) {
    if (revision > 0) throw refusal(grpc.status.ALREADY_EXISTS, 'the account exists already');
    if (!owner) throw invalid('owner', 'the account needs an owner');
    if (balance < 0) throw invalid('balance', 'the balance must not be negative');
    return [{ '@type': prefix + 'AccountOpened', owner, balance }];
  },
  CreditAccount({ amount }, account, revision) {
    if (revision === 0) throw refusal(grpc.status.NOT_FOUND, 'account not found');
    if (amount < 0) throw invalid('amount', 'the amount must not be negative');
    if (account.accountBalance + amount >= 2 ** 63) throw invalid('amount', 'the balance would be too large');
    return amount === 0 ? [] : [{ '@type': prefix + 'AccountCredited', amount }];
  },
  DebitAccount({ amount }, account, revision) {
    if (revision === 0) throw refusal(grpc.status.NOT_FOUND, 'account not found');
    if (amount < 0) throw invalid('amount', 'the amount must not be negative');
    if (amount > account.accountBalance) throw invalid('amount', 'insufficient funds');
    return amount === 0 ? [] : [{ '@type': prefix + 'AccountDebited', amount }];
  },
  GetAccount: () => [],
};

const events = {
  AccountOpened: ({ owner, balance }, account, id) => ({ accountId: id, accountOwner: owner, accountBalance: balance }),
  AccountCredited: ({ amount }, account) => ({ ...account, accountBalance: account.accountBalance + amount }),
  AccountDebited: ({ amount }, account) => ({ ...account, accountBalance: account.accountBalance - amount }),
};

function handleCommand({ command, priorState, priorEventMeta }) {
  return { events: find(commands, command)(command, priorState, priorEventMeta.revisionNumber) };
}

function handleEvent({ event, priorState, eventMeta }) {
  return { resultingState: { ...find(events, event)(event, priorState, eventMeta.entityId), '@type': prefix + 'BankAccount' } };
}

// find returns the function for the type of a message.
function find(functions, message) {
  const type = message['@type'] ?? message.type_url; // type_url: bank.proto does not have this type
  const name = type.startsWith(prefix) ? type.slice(prefix.length) : '';
  if (!Object.hasOwn(functions, name)) throw refusal(grpc.status.INVALID_ARGUMENT, `unknown message ${type.split('/').pop()}`);
  return functions[name];
}

function refusal(code, message) {
  return Object.assign(new Error(message), { code, details: message });
}

// invalid returns an error that says which field is wrong. gRPC sends such details as google.rpc.Status in a header.
function invalid(field, description) {
  const error = refusal(grpc.status.INVALID_ARGUMENT, description);
  error.metadata = new grpc.Metadata();
  error.metadata.set('grpc-status-details-bin', definition['google.rpc.Status'].serialize({
    code: error.code,
    message: description,
    details: [{ '@type': 'type.googleapis.com/google.rpc.BadRequest', fieldViolations: [{ field, description }] }],
  }));
  return error;
}

// answer makes a gRPC method from a function that returns the response or throws an error.
const answer = (handle) => (call, callback) => {
  let response;
  try {
    response = handle(call.request);
  } catch (error) {
    callback(error);
    return;
  }
  callback(null, response);
};

const server = new grpc.Server();
server.addService(WriteSideHandlerService.service, { handleCommand: answer(handleCommand), handleEvent: answer(handleEvent) });
server.bindAsync(`127.0.0.1:${process.argv[2] ?? 50051}`, grpc.ServerCredentials.createInsecure(), (error, port) => {
  if (error) throw error;
  console.log(`127.0.0.1:${port}`);
});
