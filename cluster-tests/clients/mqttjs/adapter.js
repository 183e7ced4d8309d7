// mqtt.js behind the line protocol of `../adapters.py`.
'use strict'

const fs = require('node:fs')
const readline = require('node:readline')
const mqtt = require('mqtt')

const sessions = new Map()
const write = (line) => process.stdout.write(JSON.stringify(line) + '\n')

// mqtt.js cannot encode a property whose value is undefined.
const defined = (object) => Object.fromEntries(Object.entries(object).filter(([, value]) => value !== undefined))

// It holds user properties as an object, with an array for a name that is repeated.
function toLibrary (properties) {
  if (!properties) return undefined
  const user = {}
  for (const [name, value] of properties.user ?? []) (user[name] ??= []).push(value)
  return defined({
    payloadFormatIndicator: properties.payload_format && true,
    messageExpiryInterval: properties.expiry,
    contentType: properties.content_type,
    responseTopic: properties.response_topic,
    correlationData: properties.correlation && Buffer.from(properties.correlation),
    userProperties: properties.user && user,
    willDelayInterval: properties.delay
  })
}

function fromLibrary (properties = {}) {
  return {
    payload_format: properties.payloadFormatIndicator ? 1 : null,
    expiry: properties.messageExpiryInterval,
    content_type: properties.contentType,
    response_topic: properties.responseTopic,
    correlation: properties.correlationData?.toString(),
    user: Object.entries(properties.userProperties ?? {})
      .flatMap(([name, values]) => [values].flat().map((value) => [name, value])),
    subscription_ids: [properties.subscriptionIdentifier ?? []].flat()
  }
}

// The reason codes of SUBACK, which comes as an error if any filter was refused.
function subscribe (client, filters, qos, options = {}) {
  const wanted = defined({
    qos,
    nl: options.no_local,
    rap: options.retain_as_published,
    rh: options.retain_handling,
    properties: options.id && { subscriptionIdentifier: options.id }
  })
  return new Promise((resolve, reject) =>
    client.subscribe(filters, wanted, (error, _, suback) => suback ? resolve(suback.granted) : reject(error)))
}

const commands = {
  async open ({
    session, version, host, port, ca, websocket, username, password, id, clean, will, filters, qos, expiry, aliases, options
  }) {
    const client = mqtt.connect({
      protocolId: version === 3 ? 'MQIsdp' : 'MQTT',
      protocolVersion: version,
      properties: defined({ sessionExpiryInterval: expiry, topicAliasMaximum: aliases && 2 }),
      autoAssignTopicAlias: aliases,
      protocol: (websocket ? 'ws' : 'mqtt') + (ca ? 's' : ''),
      ca: ca ? fs.readFileSync(ca) : undefined,
      host,
      port,
      username,
      password,
      clean,
      clientId: id,
      will: will ? { ...will, payload: Buffer.from(will.payload, 'hex'), properties: toLibrary(will.properties) } : undefined,
      reconnectPeriod: 0
    })
    sessions.set(session, client)
    client.on('message', (topic, payload, { qos, retain, properties }) =>
      write({ session, message: { topic, payload: payload.toString('hex'), qos, retain, properties: fromLibrary(properties) } }))
    client.on('disconnect', ({ reasonCode }) => write({ session, disconnect: reasonCode }))
    const connack = await new Promise((resolve, reject) => {
      client.on('connect', resolve)
      client.on('error', (error) =>
        error.code > 0 ? resolve({ returnCode: error.code, sessionPresent: false }) : reject(error))
    })
    const code = connack.returnCode ?? connack.reasonCode
    const granted = code === 0 && filters.length > 0 ? await subscribe(client, filters, qos, options) : []
    return { code, present: connack.sessionPresent, granted, assigned: connack.properties?.assignedClientIdentifier }
  },

  async publish ({ session, topic, payload, qos, retain, properties }) {
    try {
      const options = { qos, retain, properties: toLibrary(properties) }
      await sessions.get(session).publishAsync(topic, Buffer.from(payload, 'hex'), options)
    } catch (error) {
      if (error.code >= 0x80) return error.code
      throw error
    }
  },

  async close ({ session }) {
    await sessions.get(session).endAsync()
  }
}

async function main () {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const command = JSON.parse(line)
    try {
      write({ answer: await commands[command.do](command) ?? null })
    } catch (error) {
      write({ error: String(error) })
    }
  }
  process.exit(0)
}

main()
