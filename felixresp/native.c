/* C versions of what stays slow under mypyc: parsing requests, encoding entries and
 * changes, batches of entry IDs, and socket calls.
 *
 * Each function behaves like the Python function named in its comment, which runs when
 * this file is not compiled; tests/test_native.py gives both the same input. The names
 * after the colon are the arguments. An entry ID is one int, ms << 64 | seq. Everything
 * runs under the GIL, which only wait() releases.
 */

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <endian.h>
#include <errno.h>
#include <limits.h>
#include <stdint.h>
#include <string.h>
#ifdef __linux__
#include <sys/epoll.h>
#endif
#include <sys/socket.h>

#define DIGITS_MAX 6       /* Longer counts and lengths take the parser's slow path. */
#define PREALLOC_MAX 64    /* Longer requests are not preallocated. */
#define ID_TEXT_MAX 20     /* Up to this length, neither part of an ID can overflow. */
#define ID_BYTES 16
#define EVENTS_MAX 256     /* For one epoll_wait(); the next one reports the rest. */
#define END_BYTES 4        /* An entry's end offset in a stream node's index. */
#define LONG_WORD 255      /* From here on, a word's length takes four more bytes. */
#define HASH_BITS 0x3FFFFFFF

/* The most common commands. Their objects are reused, so their hashes are cached. */
static const char *const COMMON[] = {"XADD", "XACK", "XREADGROUP", "SET", "GET", "PING"};
#define COMMON_COUNT (sizeof COMMON / sizeof *COMMON)
static PyObject *common[COMMON_COUNT];

/* For the first three commands, NAMES is the number of leading arguments that name a
 * key, a group or an option. They mostly repeat the previous request's, so their
 * objects are reused too. */
#define NAMES_MAX 10
#define NAME_BYTES_MAX 64
static const Py_ssize_t NAMES[] = {1, 2, NAMES_MAX};
#define NAMING_COUNT (sizeof NAMES / sizeof *NAMES)
static PyObject *last_names[NAMING_COUNT][NAMES_MAX];

static void
put_little(unsigned char *to, uint64_t value, int bytes)
{
    value = htole64(value);
    memcpy(to, &value, (size_t)bytes);
}

static uint64_t
get_little(const unsigned char *from, int bytes)
{
    uint64_t value = 0;
    memcpy(&value, from, (size_t)bytes);
    return le64toh(value);
}

/* --- entry IDs: each is one int, ms << 64 | seq */

#define AS_ID (Py_ASNATIVEBYTES_LITTLE_ENDIAN | Py_ASNATIVEBYTES_UNSIGNED_BUFFER | \
               Py_ASNATIVEBYTES_REJECT_NEGATIVE)

static int
read_id(PyObject *id, uint64_t *ms, uint64_t *seq)
{
    unsigned char bytes[ID_BYTES];
    Py_ssize_t size = PyLong_AsNativeBytes(id, bytes, ID_BYTES, AS_ID);
    if (size > ID_BYTES)
        PyErr_SetString(PyExc_OverflowError, "no entry ID is so large");
    if (size < 0 || size > ID_BYTES)
        return -1;
    *seq = get_little(bytes, 8);
    *ms = get_little(bytes + 8, 8);
    return 0;
}

static PyObject *
make_id(uint64_t ms, uint64_t seq)
{
    unsigned char bytes[ID_BYTES];
    put_little(bytes, seq, 8);
    put_little(bytes + 8, ms, 8);
    return PyLong_FromUnsignedNativeBytes(bytes, ID_BYTES, Py_ASNATIVEBYTES_LITTLE_ENDIAN);
}

static void
put_big(unsigned char *to, uint64_t value)
{
    value = htobe64(value);
    memcpy(to, &value, 8);
}

/* Write an ID as 16 bytes, big-endian, so that the bytes sort as the IDs do. */
static int
put_id(unsigned char *to, PyObject *id)
{
    uint64_t ms, seq;
    if (read_id(id, &ms, &seq) < 0)
        return -1;
    put_big(to, ms);
    put_big(to + 8, seq);
    return 0;
}

/* Write each ID of a list or a tuple. */
static int
put_ids(unsigned char *to, PyObject *ids)
{
    Py_ssize_t count = PySequence_Fast_GET_SIZE(ids);
    for (Py_ssize_t i = 0; i < count; i++, to += ID_BYTES)
        if (put_id(to, PySequence_Fast_GET_ITEM(ids, i)) < 0)
            return -1;
    return 0;
}

/* storage.formats.fields.pack_ids */
static PyObject *
pack_ids(PyObject *module, PyObject *ids)
{
    PyObject *items = PySequence_Fast(ids, "IDs are a sequence");
    if (items == NULL)
        return NULL;
    Py_ssize_t size = ID_BYTES * PySequence_Fast_GET_SIZE(items);
    PyObject *packed = PyBytes_FromStringAndSize(NULL, size);
    if (packed != NULL && put_ids((unsigned char *)PyBytes_AS_STRING(packed), items) < 0)
        Py_CLEAR(packed);
    Py_DECREF(items);
    return packed;
}

static PyObject *
fill_index(PyObject *ids, PyObject *ends)
{
    Py_ssize_t id_count = PySequence_Fast_GET_SIZE(ids);
    Py_ssize_t end_count = PySequence_Fast_GET_SIZE(ends);
    Py_ssize_t size = ID_BYTES * id_count + END_BYTES * end_count;
    PyObject *index = PyBytes_FromStringAndSize(NULL, size);
    if (index == NULL)
        return NULL;

    unsigned char *to = (unsigned char *)PyBytes_AS_STRING(index);
    for (Py_ssize_t i = 0; i < id_count; i++, to += ID_BYTES) {
        uint64_t ms, seq;
        if (read_id(PySequence_Fast_GET_ITEM(ids, i), &ms, &seq) < 0)
            goto failed;
        put_little(to, seq, 8);
        put_little(to + 8, ms, 8);
    }

    for (Py_ssize_t i = 0; i < end_count; i++, to += END_BYTES) {
        unsigned long end = PyLong_AsUnsignedLong(PySequence_Fast_GET_ITEM(ends, i));
        if (end > UINT32_MAX) {
            if (!PyErr_Occurred())
                PyErr_SetString(PyExc_OverflowError, "a node is too large");
            goto failed;
        }
        put_little(to, end, END_BYTES);
    }
    return index;

failed:
    Py_DECREF(index);
    return NULL;
}

/* engine.streams.nodes.encode_index: ids, ends */
static PyObject *
encode_index(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 2) {
        PyErr_SetString(PyExc_TypeError, "encode_index takes IDs and ends");
        return NULL;
    }

    PyObject *ids = PySequence_Fast(args[0], "IDs are a sequence");
    PyObject *ends = ids ? PySequence_Fast(args[1], "ends are a sequence") : NULL;
    PyObject *index = ends ? fill_index(ids, ends) : NULL;
    Py_XDECREF(ids);
    Py_XDECREF(ends);
    return index;
}

/* engine.streams.nodes.decode_index: index, count */
static PyObject *
decode_index(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    Py_ssize_t count = nargs == 2 ? PyLong_AsSsize_t(args[1]) : -1;
    if (count < 0 || !PyBytes_Check(args[0]) ||
        PyBytes_GET_SIZE(args[0]) / (ID_BYTES + END_BYTES) != count) {
        if (!PyErr_Occurred())
            PyErr_SetString(PyExc_ValueError, "decode_index takes an index and its length");
        return NULL;
    }

    const unsigned char *id_at = (const unsigned char *)PyBytes_AS_STRING(args[0]);
    const unsigned char *end_at = id_at + ID_BYTES * count;
    PyObject *ids = PyList_New(count), *ends = PyList_New(count);
    int done = ids != NULL && ends != NULL;
    for (Py_ssize_t i = 0; done && i < count; i++) {
        PyObject *id = make_id(get_little(id_at + 8, 8), get_little(id_at, 8));
        PyObject *end = PyLong_FromUnsignedLong((uint32_t)get_little(end_at, END_BYTES));
        PyList_SET_ITEM(ids, i, id);
        PyList_SET_ITEM(ends, i, end);
        done = id != NULL && end != NULL;
        id_at += ID_BYTES, end_at += END_BYTES;
    }

    PyObject *both = done ? PyTuple_Pack(2, ids, ends) : NULL;
    Py_XDECREF(ids);
    Py_XDECREF(ends);
    return both;
}

/* engine.streams.nodes.id_in_index: index, position */
static PyObject *
id_in_index(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    Py_ssize_t position = nargs == 2 ? PyLong_AsSsize_t(args[1]) : -1;
    if (position < 0 || !PyBytes_Check(args[0]) ||
        position >= PyBytes_GET_SIZE(args[0]) / (ID_BYTES + END_BYTES)) {
        if (!PyErr_Occurred())
            PyErr_SetString(PyExc_ValueError, "id_in_index takes an index and a position in it");
        return NULL;
    }

    const unsigned char *at = (const unsigned char *)PyBytes_AS_STRING(args[0]);
    at += ID_BYTES * position;
    return make_id(get_little(at + 8, 8), get_little(at, 8));
}

/* Parse the digits from *at up to `end` or a dash; 0 if there are none. */
static int
read_part(const char **at, const char *end, uint64_t *part)
{
    const char *start = *at;
    for (*part = 0; *at < end && **at >= '0' && **at <= '9'; ++*at)
        *part = *part * 10 + (uint64_t)(**at - '0');
    return *at > start;
}

/* engine.ids.parse_ids; None if an ID is long or not of the form `ms-seq`. */
static PyObject *
parse_ids(PyObject *module, PyObject *args)
{
    if (!PyList_Check(args)) {
        PyErr_SetString(PyExc_TypeError, "parse_ids takes a list");
        return NULL;
    }

    Py_ssize_t count = PyList_GET_SIZE(args);
    PyObject *ids = PyList_New(count);
    const char *ms_text = NULL; /* Most IDs have the ms of the one before. */
    Py_ssize_t ms_size = 0;
    uint64_t ms = 0, seq;
    for (Py_ssize_t i = 0; ids != NULL && i < count; i++) {
        PyObject *arg = PyList_GET_ITEM(args, i);
        if (!PyBytes_Check(arg) || PyBytes_GET_SIZE(arg) > ID_TEXT_MAX)
            goto unusual;

        const char *text = PyBytes_AS_STRING(arg), *at = text;
        const char *end = text + PyBytes_GET_SIZE(arg);
        if (ms_size && end - text > ms_size && !memcmp(text, ms_text, (size_t)ms_size))
            at += ms_size;
        else if (read_part(&at, end, &ms) && at != end && *at++ == '-')
            ms_text = text, ms_size = at - text;
        else
            goto unusual;
        if (!read_part(&at, end, &seq) || at != end)
            goto unusual;

        PyObject *id = make_id(ms, seq);
        if (id == NULL)
            Py_CLEAR(ids);
        else
            PyList_SET_ITEM(ids, i, id);
    }
    return ids;

unusual:
    Py_DECREF(ids);
    Py_RETURN_NONE;
}

/* engine.ids.set_each: mapping, ids, value */
static PyObject *
set_each(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 3 || !PyDict_Check(args[0]) || !PyList_Check(args[1])) {
        PyErr_SetString(PyExc_TypeError, "set_each takes a dict, a list and a value");
        return NULL;
    }
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(args[1]); i++)
        if (PyDict_SetItem(args[0], PyList_GET_ITEM(args[1], i), args[2]) < 0)
            return NULL;
    Py_RETURN_NONE;
}

/* engine.ids.delete_each: mapping, ids */
static PyObject *
delete_each(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 2 || !PyDict_Check(args[0]) || !PyList_Check(args[1])) {
        PyErr_SetString(PyExc_TypeError, "delete_each takes a dict and a list");
        return NULL;
    }
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(args[1]); i++)
        if (PyDict_DelItem(args[0], PyList_GET_ITEM(args[1], i)) < 0)
            return NULL;
    Py_RETURN_NONE;
}

/* --- entries, in RESP */

/* The size of a RESP header line with this number. */
static Py_ssize_t
line_size(Py_ssize_t number)
{
    Py_ssize_t size = 4;
    for (; number >= 10; number /= 10)
        size++;
    return size;
}

static char *
put_line(char *to, char kind, Py_ssize_t number)
{
    char *end = to + line_size(number);
    *to = kind;
    for (char *at = end - 3; at > to; at--, number /= 10)
        *at = (char)('0' + number % 10);
    end[-2] = '\r', end[-1] = '\n';
    return end;
}

static Py_ssize_t
bulk_size(PyObject *text)
{
    return line_size(PyBytes_GET_SIZE(text)) + PyBytes_GET_SIZE(text) + 2;
}

static char *
put_bulk(char *to, PyObject *text)
{
    Py_ssize_t size = PyBytes_GET_SIZE(text);
    to = put_line(to, '$', size);
    memcpy(to, PyBytes_AS_STRING(text), (size_t)size);
    to += size;
    *to++ = '\r', *to++ = '\n';
    return to;
}

/* engine.streams.nodes.encode_entry: id_text, fields */
static PyObject *
encode_entry(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    int fit = nargs == 2 && PyBytes_Check(args[0]) && PyList_Check(args[1]);
    Py_ssize_t count = fit ? PyList_GET_SIZE(args[1]) : 0;
    Py_ssize_t size = fit ? 4 + bulk_size(args[0]) + line_size(count) : 0;
    for (Py_ssize_t i = 0; fit && i < count; i++) {
        PyObject *field = PyList_GET_ITEM(args[1], i);
        fit = PyBytes_Check(field);
        size += fit ? bulk_size(field) : 0;
    }
    if (!fit) {
        PyErr_SetString(PyExc_TypeError, "encode_entry takes bytes and a list of them");
        return NULL;
    }

    PyObject *entry = PyBytes_FromStringAndSize(NULL, size);
    if (entry == NULL)
        return NULL;
    char *to = put_bulk(put_line(PyBytes_AS_STRING(entry), '*', 2), args[0]);
    to = put_line(to, '*', count);
    for (Py_ssize_t i = 0; i < count; i++)
        to = put_bulk(to, PyList_GET_ITEM(args[1], i));
    return entry;
}

/* Move *at over a header line, and over the text too if it is a bulk string's. Returns
 * the bulk string's size, 0 for another line, or -1 if the item does not fit before `end`. */
static Py_ssize_t
skip_item(const char **at, const char *end)
{
    uint64_t number;
    if (*at >= end)
        return -1;
    int is_bulk = *(*at)++ == '$';
    if (!read_part(at, end, &number) || number > INT64_MAX / 2)
        return -1;

    uint64_t size = is_bulk ? number + 4 : 2;
    if (size > (uint64_t)(end - *at))
        return -1;
    *at += size;
    return is_bulk ? (Py_ssize_t)number : 0;
}

/* engine.groups.lanes.fields.value_of: entry, name */
static PyObject *
value_of(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 2 || !PyBytes_Check(args[0]) || !PyBytes_Check(args[1])) {
        PyErr_SetString(PyExc_TypeError, "value_of takes an entry and a name");
        return NULL;
    }

    const char *at = PyBytes_AS_STRING(args[0]), *end = at + PyBytes_GET_SIZE(args[0]);
    /* Skip three items: the entry's array header, its ID, and its fields' array header. */
    int headers = 0;
    while (headers < 3 && skip_item(&at, end) >= 0)
        headers++;

    Py_ssize_t size;
    while (headers == 3 && (size = skip_item(&at, end)) >= 0) {
        int is_found = size == PyBytes_GET_SIZE(args[1]) &&
                       !memcmp(at - 2 - size, PyBytes_AS_STRING(args[1]), (size_t)size);
        if ((size = skip_item(&at, end)) < 0)
            break;
        if (is_found)
            return PyBytes_FromStringAndSize(at - 2 - size, size);
    }
    return PyBytes_FromStringAndSize(NULL, 0);
}

/* --- collections */

/* engine.collections.members.spread */
static PyObject *
spread(PyObject *module, PyObject *member)
{
    Py_hash_t hash = PyObject_Hash(member);
    return hash == -1 ? NULL : PyLong_FromLong((long)(hash >> 16 & HASH_BITS));
}

/* engine.strings.hyperloglog.murmur64a */
static PyObject *
murmur64a(PyObject *module, PyObject *element)
{
    const uint64_t factor = 0xC6A4A7935BD1E995;
    char *text;
    Py_ssize_t left;
    if (PyBytes_AsStringAndSize(element, &text, &left) < 0)
        return NULL;

    const unsigned char *from = (const unsigned char *)text;
    uint64_t state = 0xADC83B19 ^ (uint64_t)left * factor;
    for (; left >= 8; from += 8, left -= 8) {
        uint64_t mixed = get_little(from, 8) * factor;
        state = (state ^ (mixed ^ mixed >> 47) * factor) * factor;
    }
    if (left)
        state = (state ^ get_little(from, (int)left)) * factor;

    state = (state ^ state >> 47) * factor;
    return PyLong_FromUnsignedLongLong(state ^ state >> 47);
}

/* Pack a list of words behind `head_size` bytes, which the caller fills. */
static PyObject *
words_behind(Py_ssize_t head_size, PyObject *words)
{
    int fit = PyList_Check(words);
    Py_ssize_t count = fit ? PyList_GET_SIZE(words) : 0, total = head_size;
    for (Py_ssize_t i = 0; fit && i < count; i++) {
        PyObject *word = PyList_GET_ITEM(words, i);
        fit = PyBytes_Check(word) && (uint64_t)PyBytes_GET_SIZE(word) <= UINT32_MAX;
        if (fit)
            total += PyBytes_GET_SIZE(word) + (PyBytes_GET_SIZE(word) < LONG_WORD ? 1 : 5);
    }
    if (!fit) {
        PyErr_SetString(PyExc_TypeError, "words are a list of bytes, each under 4 GiB");
        return NULL;
    }

    PyObject *packed = PyBytes_FromStringAndSize(NULL, total);
    if (packed == NULL)
        return NULL;

    unsigned char *to = (unsigned char *)PyBytes_AS_STRING(packed) + head_size;
    for (Py_ssize_t i = 0; i < count; i++) {
        PyObject *word = PyList_GET_ITEM(words, i);
        Py_ssize_t size = PyBytes_GET_SIZE(word);
        *to++ = (unsigned char)Py_MIN(size, LONG_WORD);
        if (size >= LONG_WORD) {
            put_little(to, (uint64_t)size, 4);
            to += 4;
        }
        memcpy(to, PyBytes_AS_STRING(word), (size_t)size);
        to += size;
    }
    return packed;
}

/* engine.collections.words.pack_words */
static PyObject *
pack_words(PyObject *module, PyObject *words)
{
    return words_behind(0, words);
}

/* --- changes, in the journal's format */

/* storage.formats.stream_codec.pack_appended: kind, stream, id, size, opens, entry */
static PyObject *
pack_appended(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 6 || !PyBytes_Check(args[5])) {
        PyErr_SetString(PyExc_TypeError, "pack_appended takes six arguments");
        return NULL;
    }
    uint64_t kind = PyLong_AsUnsignedLongLong(args[0]);
    uint64_t stream = PyLong_AsUnsignedLongLong(args[1]);
    uint64_t size = PyLong_AsUnsignedLongLong(args[3]);
    if (PyErr_Occurred())
        return NULL;

    Py_ssize_t length = PyBytes_GET_SIZE(args[5]);
    PyObject *packed = PyBytes_FromStringAndSize(NULL, 42 + length);
    if (packed == NULL)
        return NULL;

    unsigned char *to = (unsigned char *)PyBytes_AS_STRING(packed);
    to[0] = (unsigned char)kind;
    put_little(to + 1, stream, 8);
    if (put_id(to + 9, args[2]) < 0) {
        Py_DECREF(packed);
        return NULL;
    }
    put_little(to + 25, size, 8);
    to[33] = args[4] == Py_True;
    put_little(to + 34, (uint64_t)length, 8);
    memcpy(to + 42, PyBytes_AS_STRING(args[5]), (size_t)length);
    return packed;
}

/* storage.formats.key_codec.pack_edited: kind, target, operation, words */
static PyObject *
pack_edited(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 4) {
        PyErr_SetString(PyExc_TypeError, "pack_edited takes four arguments");
        return NULL;
    }
    uint64_t kind = PyLong_AsUnsignedLongLong(args[0]);
    uint64_t target = PyLong_AsUnsignedLongLong(args[1]);
    uint64_t operation = PyLong_AsUnsignedLongLong(args[2]);

    PyObject *packed = PyErr_Occurred() ? NULL : words_behind(18, args[3]);
    if (packed != NULL) {
        unsigned char *to = (unsigned char *)PyBytes_AS_STRING(packed);
        to[0] = (unsigned char)kind;
        put_little(to + 1, target, 8);
        to[9] = (unsigned char)operation;
        put_little(to + 10, (uint64_t)PyBytes_GET_SIZE(packed) - 18, 8);
    }
    return packed;
}

/* storage.formats.fields.pack_listed: kind, target, ids */
static PyObject *
pack_listed(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 3) {
        PyErr_SetString(PyExc_TypeError, "pack_listed takes three arguments");
        return NULL;
    }
    uint64_t kind = PyLong_AsUnsignedLongLong(args[0]);
    uint64_t target = PyLong_AsUnsignedLongLong(args[1]);
    PyObject *ids = PyErr_Occurred() ? NULL : PySequence_Fast(args[2], "IDs are a sequence");
    if (ids == NULL)
        return NULL;

    Py_ssize_t count = PySequence_Fast_GET_SIZE(ids);
    PyObject *packed = PyBytes_FromStringAndSize(NULL, 13 + ID_BYTES * count);
    if (packed != NULL) {
        unsigned char *to = (unsigned char *)PyBytes_AS_STRING(packed);
        to[0] = (unsigned char)kind;
        put_little(to + 1, target, 8);
        put_little(to + 9, (uint64_t)count, 4);
        if (put_ids(to + 13, ids) < 0)
            Py_CLEAR(packed);
    }
    Py_DECREF(ids);
    return packed;
}

/* storage.formats.group_codec.pack_delivered: kind, group, consumer, head, read, passed,
 * now_ms, deadline_ms, nonce, ids, user */
static PyObject *
pack_delivered(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 11 || !PyList_Check(args[9]) || !PyBytes_Check(args[10])) {
        PyErr_SetString(PyExc_TypeError, "pack_delivered takes eleven arguments");
        return NULL;
    }

    Py_ssize_t count = PyList_GET_SIZE(args[9]), size = PyBytes_GET_SIZE(args[10]);
    Py_ssize_t ids_size = ID_BYTES * count;
    PyObject *packed = PyBytes_FromStringAndSize(NULL, 81 + ids_size + size);
    if (packed == NULL)
        return NULL;

    unsigned char *to = (unsigned char *)PyBytes_AS_STRING(packed);
    to[0] = (unsigned char)PyLong_AsUnsignedLongLong(args[0]);
    put_little(to + 1, PyLong_AsUnsignedLongLong(args[1]), 8);
    put_little(to + 9, PyLong_AsUnsignedLongLong(args[2]), 8);
    put_little(to + 33, PyLong_AsUnsignedLongLong(args[4]), 8);
    put_little(to + 41, PyLong_AsUnsignedLongLong(args[5]), 8);
    put_little(to + 49, PyLong_AsUnsignedLongLongMask(args[6]), 8); /* May be negative. */
    put_little(to + 57, PyLong_AsUnsignedLongLongMask(args[7]), 8);
    put_little(to + 65, PyLong_AsUnsignedLongLong(args[8]), 8);
    put_little(to + 73, (uint64_t)size, 4);
    put_little(to + 77, (uint64_t)count, 4);
    memcpy(to + 81 + ids_size, PyBytes_AS_STRING(args[10]), (size_t)size);
    if (PyErr_Occurred() || put_id(to + 17, args[3]) < 0 || put_ids(to + 81, args[9]) < 0)
        Py_CLEAR(packed);
    return packed;
}

/* --- requests */

/* Parse a header line's number and move *at to the next line. Returns -1 if the line is
 * incomplete or not canonical. */
static Py_ssize_t
read_number(const char **at, const char *end)
{
    Py_ssize_t number = 0;
    int digits = 0;
    for (; *at < end && digits < DIGITS_MAX; ++*at, digits++) {
        if (**at < '0' || **at > '9' || (digits && !number)) /* No leading zeros. */
            break;
        number = number * 10 + (**at - '0');
    }
    if (!digits || end - *at < 2 || (*at)[0] != '\r' || (*at)[1] != '\n')
        return -1;
    *at += 2;
    return number;
}

static int
bytes_equal(PyObject *arg, const char *from, Py_ssize_t size)
{
    return PyBytes_GET_SIZE(arg) == size &&
           memcmp(PyBytes_AS_STRING(arg), from, (size_t)size) == 0;
}

static PyObject *
make_command(const char *from, Py_ssize_t size)
{
    for (size_t i = 0; i < COMMON_COUNT; i++)
        if (bytes_equal(common[i], from, size))
            return Py_NewRef(common[i]);
    return PyBytes_FromStringAndSize(from, size);
}

/* Make an argument's bytes, or reuse the previous request's object for a repeated name.
 * `position` 0 is the first argument after the command. */
static PyObject *
make_argument(PyObject *command, Py_ssize_t position, const char *from, Py_ssize_t size)
{
    for (size_t i = 0; i < NAMING_COUNT; i++)
        if (command == common[i] && position < NAMES[i] && size <= NAME_BYTES_MAX) {
            PyObject **last = &last_names[i][position];
            if (*last == NULL || !bytes_equal(*last, from, size))
                Py_XSETREF(*last, PyBytes_FromStringAndSize(from, size));
            return Py_XNewRef(*last);
        }
    return PyBytes_FromStringAndSize(from, size);
}

/* Parse one request; NULL without an exception if it is incomplete or unusual. */
static PyObject *
read_request(const char **at, const char *end)
{
    ++*at; /* Skip the '*'. */
    Py_ssize_t count = read_number(at, end);
    if (count <= 0)
        return NULL;

    PyObject *request = PyList_New(count <= PREALLOC_MAX ? count : 0);
    for (Py_ssize_t i = 0; request != NULL && i < count; i++) {
        if (*at >= end || **at != '$')
            goto incomplete;
        ++*at;
        Py_ssize_t size = read_number(at, end);
        if (size < 0 || end - *at < size + 2 || (*at)[size] != '\r' ||
            (*at)[size + 1] != '\n')
            goto incomplete;

        PyObject *arg = i ? make_argument(PyList_GET_ITEM(request, 0), i - 1, *at, size)
                           : make_command(*at, size);
        *at += size + 2;
        if (arg == NULL)
            Py_CLEAR(request);
        else if (count <= PREALLOC_MAX)
            PyList_SET_ITEM(request, i, arg);
        else {
            if (PyList_Append(request, arg) < 0)
                Py_CLEAR(request);
            Py_DECREF(arg);
        }
    }
    return request;

incomplete:
    Py_DECREF(request);
    return NULL;
}

/* protocol.fast_parser.take_whole: data, requests */
static PyObject *
take_whole(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 2 || !PyBytes_Check(args[0]) || !PyList_Check(args[1])) {
        PyErr_SetString(PyExc_TypeError, "take_whole takes bytes and a list");
        return NULL;
    }

    const char *at = PyBytes_AS_STRING(args[0]), *end = at + PyBytes_GET_SIZE(args[0]);
    const char *taken = at;
    while (at < end && *at == '*') {
        PyObject *request = read_request(&at, end);
        if (request == NULL) {
            if (PyErr_Occurred())
                return NULL;
            break;
        }

        int failed = PyList_Append(args[1], request);
        Py_DECREF(request);
        if (failed)
            return NULL;
        taken = at;
    }
    return PyLong_FromSsize_t(end - taken);
}

/* --- CPU caches */

#define LINE_BYTES 64

/* Prefetch an object's first cache lines. Going past its end is safe: a prefetch never
 * faults. */
static int
fetch(PyObject *object, void *lines)
{
    for (size_t line = 0; line < *(size_t *)lines; line++)
        __builtin_prefetch((void *)((uintptr_t)object + line * LINE_BYTES));
    return 0;
}

/* prefetch(holder, lines): prefetch so many cache lines of each object that `holder`
 * refers to. The caller gives the number, because reading an object's size would be the
 * very cache miss to avoid. This is only a hint, so it has no Python version. */
static PyObject *
prefetch(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 2) {
        PyErr_SetString(PyExc_TypeError, "prefetch takes an object and a number");
        return NULL;
    }
    size_t lines = PyLong_AsSize_t(args[1]);
    if (lines == (size_t)-1 && PyErr_Occurred())
        return NULL;
    if (PyObject_IS_GC(args[0]))
        Py_TYPE(args[0])->tp_traverse(args[0], fetch, &lines);
    Py_RETURN_NONE;
}

/* --- sockets, which never block. The kernel takes less time for recv() and send() than
 * for read() and write(). */

#ifdef __linux__
static PyObject *
list_events(const struct epoll_event *events, int count)
{
    PyObject *list = PyList_New(count);
    for (int i = 0; list != NULL && i < count; i++) {
        PyObject *pair = PyTuple_New(2);
        PyObject *descriptor = PyLong_FromLong(events[i].data.fd);
        PyObject *event = PyLong_FromUnsignedLong(events[i].events);
        if (pair == NULL || descriptor == NULL || event == NULL) {
            Py_XDECREF(pair);
            Py_XDECREF(descriptor);
            Py_XDECREF(event);
            Py_CLEAR(list);
            break;
        }

        PyTuple_SET_ITEM(pair, 0, descriptor);
        PyTuple_SET_ITEM(pair, 1, event);
        PyList_SET_ITEM(list, i, pair);
    }
    return list;
}

/* select.epoll.poll: epoll, timeout in seconds, maximum events. A signal ends the wait. */
static PyObject *
wait_events(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    struct epoll_event events[EVENTS_MAX];
    if (nargs != 3) {
        PyErr_SetString(PyExc_TypeError, "wait takes an epoll, seconds and a number");
        return NULL;
    }
    int epoll = PyObject_AsFileDescriptor(args[0]);
    double timeout_ms = args[1] == Py_None ? -1 : PyFloat_AsDouble(args[1]) * 1000;
    long at_most = PyLong_AsLong(args[2]);
    if (PyErr_Occurred())
        return NULL;

    int wait_ms = timeout_ms < INT_MAX ? (int)timeout_ms : INT_MAX;
    wait_ms += wait_ms < timeout_ms && wait_ms < INT_MAX; /* Round up. */
    int count;
    Py_BEGIN_ALLOW_THREADS
    count = epoll_wait(epoll, events, at_most < EVENTS_MAX ? (int)at_most : EVENTS_MAX,
                       wait_ms);
    Py_END_ALLOW_THREADS

    if (count < 0 && errno != EINTR)
        return PyErr_SetFromErrno(PyExc_OSError);
    if (count < 0 && PyErr_CheckSignals() < 0)
        return NULL;
    return list_events(events, count < 0 ? 0 : count);
}
#endif

/* os.read: descriptor, size. Reads at most 64 KiB, whatever the size. */
static PyObject *
receive(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    static char buffer[64 * 1024];
    if (nargs != 2) {
        PyErr_SetString(PyExc_TypeError, "receive takes a descriptor and a size");
        return NULL;
    }
    int descriptor = (int)PyLong_AsLong(args[0]);
    size_t size = PyLong_AsSize_t(args[1]);
    if (PyErr_Occurred())
        return NULL;

    ssize_t got;
    while ((got = recv(descriptor, buffer, Py_MIN(size, sizeof buffer), 0)) < 0) {
        if (errno != EINTR)
            return PyErr_SetFromErrno(PyExc_OSError);
        if (PyErr_CheckSignals() < 0)
            return NULL;
    }
    return PyBytes_FromStringAndSize(buffer, got);
}

/* os.write: descriptor, data */
static PyObject *
transmit(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    Py_buffer data;
    if (nargs != 2) {
        PyErr_SetString(PyExc_TypeError, "transmit takes a descriptor and bytes");
        return NULL;
    }
    int descriptor = (int)PyLong_AsLong(args[0]);
    if (PyErr_Occurred() || PyObject_GetBuffer(args[1], &data, PyBUF_SIMPLE) < 0)
        return NULL;

    ssize_t sent;
    while ((sent = send(descriptor, data.buf, (size_t)data.len, 0)) < 0) {
        if (errno == EINTR && PyErr_CheckSignals() == 0)
            continue;
        if (!PyErr_Occurred())
            PyErr_SetFromErrno(PyExc_OSError);
        break;
    }
    PyBuffer_Release(&data);
    return sent < 0 ? NULL : PyLong_FromSsize_t(sent);
}

static PyMethodDef functions[] = {
    {"pack_ids", pack_ids, METH_O, NULL},
    {"encode_index", (PyCFunction)(void (*)(void))encode_index, METH_FASTCALL, NULL},
    {"decode_index", (PyCFunction)(void (*)(void))decode_index, METH_FASTCALL, NULL},
    {"id_in_index", (PyCFunction)(void (*)(void))id_in_index, METH_FASTCALL, NULL},
    {"parse_ids", parse_ids, METH_O, NULL},
    {"set_each", (PyCFunction)(void (*)(void))set_each, METH_FASTCALL, NULL},
    {"delete_each", (PyCFunction)(void (*)(void))delete_each, METH_FASTCALL, NULL},
    {"encode_entry", (PyCFunction)(void (*)(void))encode_entry, METH_FASTCALL, NULL},
    {"value_of", (PyCFunction)(void (*)(void))value_of, METH_FASTCALL, NULL},
    {"spread", spread, METH_O, NULL},
    {"murmur64a", murmur64a, METH_O, NULL},
    {"pack_words", pack_words, METH_O, NULL},
    {"pack_edited", (PyCFunction)(void (*)(void))pack_edited, METH_FASTCALL, NULL},
    {"pack_appended", (PyCFunction)(void (*)(void))pack_appended, METH_FASTCALL, NULL},
    {"pack_listed", (PyCFunction)(void (*)(void))pack_listed, METH_FASTCALL, NULL},
    {"pack_delivered", (PyCFunction)(void (*)(void))pack_delivered, METH_FASTCALL, NULL},
    {"take_whole", (PyCFunction)(void (*)(void))take_whole, METH_FASTCALL, NULL},
    {"prefetch", (PyCFunction)(void (*)(void))prefetch, METH_FASTCALL, NULL},
#ifdef __linux__
    {"wait", (PyCFunction)(void (*)(void))wait_events, METH_FASTCALL, NULL},
#endif
    {"receive", (PyCFunction)(void (*)(void))receive, METH_FASTCALL, NULL},
    {"transmit", (PyCFunction)(void (*)(void))transmit, METH_FASTCALL, NULL},
    {NULL, NULL, 0, NULL},
};

static struct PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, "felixresp.native", NULL, -1, functions, NULL, NULL, NULL, NULL,
};

PyMODINIT_FUNC
PyInit_native(void)
{
    for (size_t i = 0; i < COMMON_COUNT; i++) {
        common[i] = PyBytes_FromString(COMMON[i]);
        if (common[i] == NULL || PyObject_Hash(common[i]) == -1)
            return NULL;
    }
    return PyModule_Create(&definition);
}
