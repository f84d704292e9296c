import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.EventListener;
import org.springframework.dao.DataAccessException;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.AbstractSessionEvent;
import org.springframework.session.events.SessionCreatedEvent;
import org.springframework.session.events.SessionDeletedEvent;
import org.springframework.session.events.SessionExpiredEvent;

/**
 * Stores a session for each job in Spring Session's indexed store, and reports the store's events. The job's name is the
 * session's user. The session of a job `logout-N` is found by its user and deleted, and the others expire.
 */
@Configuration(proxyBeanMethods = false)
@EnableRedisIndexedHttpSession
public class SessionStore {
    private static final String USER = FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME;

    public static void main(String[] arguments) throws IOException {
        var context = new AnnotationConfigApplicationContext(SessionStore.class);
        var sessions = context.getBean(RedisIndexedSessionRepository.class);
        var input = new BufferedReader(new InputStreamReader(System.in));

        for (String job = input.readLine(); job != null; job = input.readLine()) {
            try {
                store(sessions, job);
                report("enqueued", job);
            } catch (DataAccessException error) {
                System.err.println(error);
                report("refused", job);
            }
        }
    }

    @Bean
    public LettuceConnectionFactory connectionFactory() {
        return new LettuceConnectionFactory("127.0.0.1", Integer.parseInt(System.getenv("PORT")));
    }

    @EventListener
    public void onCreated(SessionCreatedEvent event) throws IOException {
        report("created", userOf(event));
    }

    @EventListener
    public void onDeleted(SessionDeletedEvent event) throws IOException {
        report("deleted", userOf(event));
    }

    @EventListener
    public void onExpired(SessionExpiredEvent event) throws IOException {
        report("expired", userOf(event));
    }

    private static void store(RedisIndexedSessionRepository sessions, String job) {
        boolean logsOut = job.startsWith("logout");
        var session = sessions.createSession();
        session.setAttribute(USER, job);
        session.setMaxInactiveInterval(Duration.ofSeconds(logsOut ? 600 : 2));
        sessions.save(session);

        if (logsOut) {
            sessions.findByPrincipalName(job).keySet().forEach(sessions::deleteById);
        }
    }

    private static String userOf(AbstractSessionEvent event) {
        return event.getSession().getAttribute(USER);
    }

    private static void report(String event, String job) throws IOException {
        Files.writeString(Path.of("events"), event + " " + System.getenv("NAME") + " " + job + "\n", StandardOpenOption.APPEND);
    }
}
