// An OAuth2 server for the client credentials grant. Arguments: its port, the lifetime of a token, and the clients as JSON.
const { pathToFileURL } = require("node:url");

const [port, lifetime, clients] = process.argv.slice(2).map(text => JSON.parse(text));

import(pathToFileURL(require.resolve("oidc-provider")).href).then(({ default: Provider }) => {
  new Provider(`http://127.0.0.1:${port}`, {
    clients: Object.entries(clients).map(([id, secret]) => (
      { client_id: id, client_secret: secret, grant_types: ["client_credentials"], redirect_uris: [], response_types: [] })),
    features: { clientCredentials: { enabled: true }, introspection: { enabled: true }, revocation: { enabled: true } },
    scopes: ["events:write", "events:read"],
    ttl: { ClientCredentials: lifetime },
  }).listen(port, "127.0.0.1");
});
