/* A PKCS#11 module that restricts SoftHSM2 to the mechanisms of another device.
 *
 * Compile it with -DREAL='"libsofthsm2.so"' and -DOFFERED=0x1080,0x1087,... It lists only those
 * mechanisms and refuses all others. No device encrypts with RSA here. One that offers CloudHSM's
 * KDF also generates its GCM IVs, as CloudHSM does.
 *
 * SoftHSM2 has no SP 800-108 KDF. This module checks the parameters, and then substitutes another
 * derivation from the same key and salt, so its ciphertexts differ from a real device's. */

#include <dlfcn.h>
#include <string.h>
#include <sys/random.h>

typedef unsigned long word;

/* CK_FUNCTION_LIST of version 2.40, and positions in it. */
struct list {
    unsigned char version[2];
    void *functions[68];
};
enum { LIST = 7, INFO, ENCRYPT_INIT = 29, ENCRYPT, DECRYPT_INIT = 33, GENERATE = 58, GENERATE_PAIR, WRAP, UNWRAP, DERIVE };

enum { MECHANISM_INVALID = 0x70, PARAM_INVALID, BUFFER_TOO_SMALL = 0x150, CAN_DERIVE = 0x80000 };
enum { OAEP = 9, SHA512_HMAC = 0x271, COUNTER_KDF = 0x3ac, GCM = 0x1087, CMAC = 0x108a, CBC_DATA = 0x1105 };
#define CLOUDHSM_KDF 0x80000001UL

/* Stored ciphertexts depend on these, so the module accepts no others. */
#define LABEL "meridian/v1/token-message"
enum { SALT_BYTES = 32, WIDTH_BITS = 32 };

/* CK_MECHANISM and CK_PRF_DATA_PARAM. */
struct typed { word type; void *value; word length; };
struct kdf { word prf, count; struct typed *fields; };
struct gcm { unsigned char *iv; word iv_bytes, iv_bits; void *aad; word aad_bytes, tag_bits; };

static struct list *real, own;
static const word offered[] = {OFFERED};
static const word count = sizeof offered / sizeof *offered;
static __thread unsigned char generated_iv[12], *iv_destination;

#define NEXT(position, function) ((__typeof__(&function))real->functions[position])
#define REQUIRE(mechanism) if (!offers(mechanism)) return MECHANISM_INVALID

static int offers(word mechanism) {
    for (word i = 0; i < count; i++)
        if (offered[i] == mechanism) return 1;
    return 0;
}

static word list(word slot, word *mechanisms, word *length) {
    if (mechanisms && *length < count) return BUFFER_TOO_SMALL;
    if (mechanisms) memcpy(mechanisms, offered, sizeof offered);
    *length = count;
    return 0;
}

static word info(word slot, word mechanism, word *result) {
    REQUIRE(mechanism);
    if (mechanism != COUNTER_KDF && mechanism != CLOUDHSM_KDF) return NEXT(INFO, info)(slot, mechanism & 0xffff, result);
    memcpy(result, (word[]){16, 32, CAN_DERIVE}, 3 * sizeof(word));
    return 0;
}

static word encrypt_init(word session, struct typed *how, word key) {
    REQUIRE(how->type);
    if (how->type == OAEP) return MECHANISM_INVALID;
    iv_destination = NULL;
    if (how->type != GCM || !offers(CLOUDHSM_KDF)) return NEXT(ENCRYPT_INIT, encrypt_init)(session, how, key);
    struct gcm params = *(struct gcm *)how->value;
    if (params.iv_bytes != 12 || memcmp(params.iv, (char[12]){0}, 12)) return PARAM_INVALID;
    getentropy(generated_iv, 12);
    iv_destination = params.iv;
    params.iv = generated_iv;
    return NEXT(ENCRYPT_INIT, encrypt_init)(session, &(struct typed){GCM, &params, sizeof params}, key);
}

static word encrypt(word session, void *input, word length, void *output, word *written) {
    if (output && iv_destination) memcpy(iv_destination, generated_iv, 12);
    return NEXT(ENCRYPT, encrypt)(session, input, length, output, written);
}

static word decrypt_init(word session, struct typed *how, word key) {
    REQUIRE(how->type);
    return NEXT(DECRYPT_INIT, decrypt_init)(session, how, key);
}

static word generate(word session, struct typed *how, void *template, word n, word *key) {
    REQUIRE(how->type);
    return NEXT(GENERATE, generate)(session, how, template, n, key);
}

static word generate_pair(word session, struct typed *how, void *public, word n, void *private, word m, word *a, word *b) {
    REQUIRE(how->type);
    return NEXT(GENERATE_PAIR, generate_pair)(session, how, public, n, private, m, a, b);
}

static word wrap(word session, struct typed *how, word under, word key, void *output, word *written) {
    REQUIRE(how->type);
    return NEXT(WRAP, wrap)(session, how, under, key, output, written);
}

static word unwrap(word session, struct typed *how, word under, void *input, word length, void *template, word n, word *key) {
    REQUIRE(how->type);
    return NEXT(UNWRAP, unwrap)(session, how, under, input, length, template, n, key);
}

/* Returns the value of a field that has this type and length, or NULL. */
static void *field(struct kdf *kdf, word index, word type, word length) {
    struct typed *found = kdf->fields + index;
    return index < kdf->count && found->type == type && found->length == length ? found->value : NULL;
}

/* Each of these two returns NULL unless the parameters are well formed. */
static void *cloudhsm_salt(struct kdf *kdf, word size) {
    if (size != sizeof *kdf || kdf->prf != SHA512_HMAC || kdf->count != 4) return NULL;
    word *counter = field(kdf, 0, 4, sizeof(word)), *length = field(kdf, 1, 7, 2 * sizeof(word));
    char *label = field(kdf, 2, 5, strlen(LABEL));
    if (!counter || !length || !label || memcmp(label, LABEL, strlen(LABEL))) return NULL;
    return counter[0] == WIDTH_BITS && length[0] == 1 && length[1] == WIDTH_BITS ? field(kdf, 3, 6, SALT_BYTES) : NULL;
}

static void *standard_salt(struct kdf *kdf, word size) {
    if (size != 5 * sizeof(word) || kdf->prf != CMAC || kdf->count != 3) return NULL;
    word *counter = field(kdf, 0, 1, 2 * sizeof(word)), *length = field(kdf, 2, 3, 3 * sizeof(word));
    char *fixed = field(kdf, 1, 4, sizeof LABEL + SALT_BYTES);
    if (!counter || !length || !fixed || memcmp(fixed, LABEL, sizeof LABEL)) return NULL;
    return counter[1] == WIDTH_BITS && length[0] == 1 && length[2] == WIDTH_BITS ? fixed + sizeof LABEL : NULL;
}

static word derive(word session, struct typed *how, word base, void *template, word n, word *key) {
    REQUIRE(how->type);
    if (how->type != COUNTER_KDF && how->type != CLOUDHSM_KDF) return NEXT(DERIVE, derive)(session, how, base, template, n, key);
    void *salt = (how->type == COUNTER_KDF ? standard_salt : cloudhsm_salt)(how->value, how->length);
    if (!salt) return PARAM_INVALID;
    /* The IV makes each mechanism derive another key. */
    struct { unsigned char iv[16]; void *data; word length; } params = {{how->type}, salt, SALT_BYTES};
    return NEXT(DERIVE, derive)(session, &(struct typed){CBC_DATA, &params, sizeof params}, base, template, n, key);
}

word C_GetFunctionList(struct list **result) {
    word (*next)(struct list **) = dlsym(dlopen(REAL, RTLD_NOW), "C_GetFunctionList");
    next(&real);
    own = *real;
    own.functions[LIST] = list;
    own.functions[INFO] = info;
    own.functions[ENCRYPT_INIT] = encrypt_init;
    own.functions[ENCRYPT] = encrypt;
    own.functions[DECRYPT_INIT] = decrypt_init;
    own.functions[GENERATE] = generate;
    own.functions[GENERATE_PAIR] = generate_pair;
    own.functions[WRAP] = wrap;
    own.functions[UNWRAP] = unwrap;
    own.functions[DERIVE] = derive;
    *result = &own;
    return 0;
}
