// Usage: node with_amqplib.js URL QUEUE
const amqp = require("amqplib");

/** @type {(event: {event_id: string, event_type: string}) => void} */
const handle = (event) => {
  console.log(event.event_id, event.event_type);
};

/** @type {(url: string, queue: string) => Promise<void>} */
const consume = async (url, queue) => {
  const connection = await amqp.connect(url);
  const channel = await connection.createChannel();
  await channel.checkQueue(queue); // assertQueue with other arguments fails with 406
  await channel.prefetch(100);
  await channel.consume(queue, (message) => {
    if (message === null) throw new Error("the queue was deleted");
    try {
      handle(JSON.parse(message.content.toString()));
    } catch (error) {
      // Only this event goes to the dead-letter queue. A crash would count against all that are prefetched.
      console.error(error);
      return channel.reject(message, false);
    }
    channel.ack(message);
  });
};

consume(process.argv[2], process.argv[3]);
